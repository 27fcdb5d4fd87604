"""Samples each node's memory, disk, file descriptors and maintenance metrics."""

import http.client
import os
import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tests.endurance.deployment import Deployment
from tests.endurance.history import Journal
from tests.support.node import Node
from tests.support.web import fetch

INTERVAL_S = 5
SCRAPE_TIMEOUT_S = 1
MIB = 1 << 20
LOG_FILE_MIB = 8


@dataclass(frozen=True)
class Sample:
    at: float
    node: str
    pid: int
    # A node releases records when a spare one takes over its partitions.
    is_region_scaled: bool
    memory_mib: float
    disk_mib: float
    file_descriptors: int
    records: float
    expired_sessions: float
    purged_until: float
    open_log_mib: float = 0

    @property
    def closed_disk_mib(self) -> float:
        """The newest log file grows until its rotation, which takes so long that it would look like a trend."""
        return self.disk_mib - min(self.open_log_mib, LOG_FILE_MIB)


def sample_nodes(deployment: Deployment, journal: Journal[Sample]) -> None:
    """Leaves out the nodes that are down or do not respond."""
    for node in deployment.nodes:
        with suppress(OSError, http.client.HTTPException, LookupError):
            journal.add(_sample(deployment, node))


def _sample(deployment: Deployment, node: Node) -> Sample:
    pid = node.process.pid
    metrics = fetch(node.operations_port, "/metrics", timeout=SCRAPE_TIMEOUT_S).body.decode()

    def metric(name: str) -> float:
        values = re.findall(rf"(?m)^sojourn_{name}(?:{{.*}})? (\S+)$", metrics)
        if not values and not name.endswith("_total"):
            raise KeyError(name)
        return sum(map(float, values))

    # This leaves out the pages of the binary, which the kernel loads and evicts as it likes.
    anonymous_kib = re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]
    return Sample(
        at=deployment.clock.now(),
        node=node.name,
        pid=pid,
        is_region_scaled=deployment.spares[node.region] in deployment.nodes,
        memory_mib=int(anonymous_kib) / 1024,
        disk_mib=sum(file.stat().st_blocks * 512 for file in (node.directory / "data").rglob("*")) / MIB,
        file_descriptors=len(os.listdir(f"/proc/{pid}/fd")),
        records=metric("records"),
        expired_sessions=metric("expired_sessions_total"),
        purged_until=metric("purged_until_timestamp_seconds"),
        open_log_mib=sum(file.stat().st_size for file in sorted((node.directory / "data/log").iterdir())[-1:]) / MIB,
    )
