"""What server processes have used so far, according to /proc and `perf`."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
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


@contextmanager
def count_perf_events(pids: Iterable[int], events: str) -> Iterator[list[int]]:
    """Yields a list that receives the counts when the block ends."""
    counts: list[int] = []
    # The shell prints a line once perf is counting, and ends the count when its input closes.
    command = ["perf", "stat", "-x,", "-e", events, "-p", ",".join(map(str, pids)), "sh", "-c", "echo; cat"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as perf:
        if not (perf.stdout and perf.stdout.readline()):
            sys.exit(perf.communicate()[1])
        yield counts
        counts += [int(line.split(",")[0]) for line in perf.communicate()[1].splitlines()]
