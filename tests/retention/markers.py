"""Plants text that must stay on a node's disk, and text that a purge must erase."""

import time
from typing import Any

from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.storage import find_in_storage

CONFIG = """
engine.checkpoint_interval_ms = 100
store.compaction_check_interval_ms = 100
"""
SHORT_AGE = "engine.log_age_ms_max = '1s'\n"
LIVE = "marker-live"
DEAD = "marker-dead"
DEAD_KINDS = ("overwritten", "deleted", "large", "revoked", "delta")
PURGED_UNTIL = "sojourn_purged_until_timestamp_seconds"


def places(node: Node, marker: str) -> set[str]:
    """The top-level names in the data directory."""
    return {place.split("/")[0] for place in find_in_storage(node, marker)}


def texts(**values: str) -> dict[str, Any]:
    return {"setAttributes": {name: {"text": value} for name, value in values.items()}}


def add_config(node: Node, text: str) -> None:
    node.config.write_text(node.config.read_text() + text)


def wait_until_purged(node: Node) -> None:
    # The metric is rounded.
    now = time.time() + 0.5
    wait_until(f"{node.name} has purged", lambda: node.metric(PURGED_UNTIL) >= now, interval=0.1)


class Markers:
    def __init__(self, cluster: Cluster) -> None:
        """Writes all markers in the region eu, and waits until they are in its database."""
        self.cluster = cluster
        self.node = cluster.node_in("eu")
        with self.node.connect() as client:
            assert client("SET", "overwritten", f"{DEAD}-overwritten") == "OK"
            assert client("SET", "deleted", f"{DEAD}-deleted") == "OK"
            assert client("SET", "large", "x" * 40_000 + f"{DEAD}-large") == "OK"
        self.revoked = cluster.call("eu", "Create", changes=texts(a=f"{DEAD}-revoked"))["sessionId"]
        self.patched = cluster.call("eu", "Create", changes=texts(a=f"{DEAD}-delta", b="x" * 8_000))["sessionId"]
        wait_until("a checkpoint has ended", lambda: "segments" in places(self.node, f"{DEAD}-delta"))
        wait_until("no record is dirty", lambda: not self.node.metric("sojourn_queue_bytes", "checkpoint"))

    def outdate(self) -> None:
        with self.node.connect() as client:
            assert client("SET", "overwritten", LIVE) == "OK"
            assert client("DEL", "deleted", "large") == 2
        self.cluster.call("eu", "Revoke", sessionId=self.revoked, reason="logout")
        synced = {"durability": "DURABILITY_SYNCED"}
        self.cluster.call("eu", "Update", sessionId=self.patched, changes=texts(a=LIVE), options=synced)

    def check_served(self, node: Node) -> None:
        with node.connect() as client:
            assert client("MGET", "overwritten", "deleted", "large") == [LIVE.encode(), None, None]
        assert LIVE in str(self.cluster.call(node.region, "Get", sessionId=self.patched))

    def check_purged(self, node: Node) -> None:
        assert find_in_storage(node, DEAD) == []
        assert "segments" in places(node, LIVE)
        self.check_served(node)
