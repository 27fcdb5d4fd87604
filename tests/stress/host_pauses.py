"""Notices when a hypervisor pauses a virtual CPU. The kernel charges that time to whichever thread was running."""

import os
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.support.processes import running

INTERVAL_S = 0.001
Pauses = list[tuple[float, float]]


@contextmanager
def recording_pauses(directory: Path) -> Iterator[list[Pauses]]:
    """After the context, the list has the start and end times of each CPU's pauses."""
    logs = {cpu: directory / f"pauses-{cpu}.log" for cpu in os.sched_getaffinity(0)}
    pauses: list[Pauses] = []
    with ExitStack() as watchers:
        for cpu, log in logs.items():
            watchers.enter_context(running(sys.executable, "-m", __name__, cpu, log=log))
        yield pauses
    for log in logs.values():
        pauses.append([(float(start), float(end)) for start, end in map(str.split, log.read_text().splitlines())])


def paused_seconds(pauses: list[Pauses], start: float, end: float) -> float:
    return max(sum(max(0, min(end, until) - max(start, since)) for since, until in cpu) for cpu in pauses)


def _watch(cpu: int) -> None:
    os.sched_setaffinity(0, {cpu})
    # No other process can delay a real-time one. Without that right, nothing is reported.
    with suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        now = time.time()
        while True:
            due = now + INTERVAL_S
            time.sleep(INTERVAL_S)
            now = time.time()
            if now > due + INTERVAL_S:
                print(due, now, flush=True)


if __name__ == "__main__":
    _watch(int(sys.argv[1]))
