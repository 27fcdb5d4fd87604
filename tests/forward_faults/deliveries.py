"""Reads which logouts and gaps a destination has received."""

from dataclasses import dataclass
from typing import Any, Self

from tests.forward_faults.workload import Logout
from tests.support.databases import Database


@dataclass
class Deliveries:
    revoked_keys: set[str]
    gap_partitions: set[int]
    # The time of the latest event that ends the whole namespace.
    flushed_at_ms: int = 0

    @classmethod
    def from_events(cls, events: list[Any]) -> Self:
        def of_type(name: str) -> list[Any]:
            return [event for event in events if event["type"] == f"sojourn.{name}"]

        return cls(
            {event["subject"] for event in of_type("session.revoked")},
            {event["data"]["partition"] for event in of_type("feed.missed")},
            max((event["data"]["at_ms"] for event in of_type("namespace.logged_out")), default=0),
        )

    @classmethod
    def from_database(cls, database: Database) -> Self:
        return cls(
            {row["key"] for row in database.rows("SELECT key FROM sojourn.sessions WHERE revoked")},
            {row["partition"] for row in database.rows("SELECT partition FROM sojourn.gaps")},
        )

    def has(self, logout: Logout) -> bool:
        # FLUSHDB writes no tombstones, so its one event stands for all earlier keys.
        is_flushed = logout.kind == "FLUSHDB" and logout.session.created_at_ms <= self.flushed_at_ms
        return is_flushed or logout.session.key in self.revoked_keys
