"""Summarizes what clients saw, and formats the table for docs/operate/high-availability.md."""

from collections.abc import Sequence
from typing import NamedTuple

from tests.faults.clients import Request

REDIS = "Redis clients"
HTTP = "HTTP clients"
CONTROL = "Redis with Sentinel"


def longest_stall(requests: Sequence[Request]) -> float:
    """The longest time from one client's request until that request, or a later one, succeeded."""
    longest = 0.0
    waiting_since = None
    for request in requests:
        if waiting_since is None:
            waiting_since = request.start
        longest = max(longest, request.end - waiting_since)
        if not request.error:
            waiting_since = None
    return longest


class Cell(NamedTuple):
    errors: int
    stall_s: float
    violations: int

    def __str__(self) -> str:
        return f"{self.errors:,} / {self.stall_s:.1f} s / {self.violations:,}"


def format_row(title: str, size: int, cells: dict[str, Cell]) -> str:
    return f"| {title} | {size} | {cells[REDIS]} | {cells[HTTP]} | {cells.get(CONTROL, '–')} |"


def format_table(rows: Sequence[str]) -> str:
    legend = "Each cell shows errors / longest stall at the healthy nodes / violations at any node."
    return "\n".join([legend, "", f"| Fault | Nodes | {REDIS} | {HTTP} | {CONTROL} |", "|---|---|---|---|---|", *rows])
