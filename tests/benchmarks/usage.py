"""What server processes have used so far, according to /proc."""

import os
import re
import time
from collections.abc import Iterable
from pathlib import Path

from tests.support.node import Node

IDLE_CPU_US_PER_S = 100_000


def cpu_us(pids: Iterable[int]) -> float:
    """Includes finished threads and child processes."""
    stats = (Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in pids)
    return sum(int(ticks) for fields in stats for ticks in fields[11:15]) * 1e6 / os.sysconf("SC_CLK_TCK")


def counter(pids: Iterable[int], file: str, name: str) -> int:
    text = "".join(Path(f"/proc/{pid}/{file}").read_text() for pid in pids)
    return sum(map(int, re.findall(rf"^{name}:\s*(\d+)", text, re.MULTILINE)))


def wait_until_idle(nodes: Iterable[Node], pids: Iterable[int]) -> None:
    """Waits for checkpoints, which start up to 10 s after the load, and then for any other background work."""
    while True:
        is_checkpointed = not any(node.metric('sojourn_queue_bytes{queue="checkpoint"}') for node in nodes)
        before = cpu_us(pids)
        time.sleep(1)
        if is_checkpointed and cpu_us(pids) - before <= IDLE_CPU_US_PER_S:
            return
