"""Carries out the schedule, with one thread for each lane."""

import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.endurance.faults import AFTER_UPGRADE, EXCLUSIVE_IN_REGION, FAULTS
from tests.endurance.history import Event, Journal
from tests.endurance.operations import OPERATIONS
from tests.endurance.schedule import FAULT_LANES, Step, plan_faults, plan_operations
from tests.endurance.system import System

POLL_S = 0.2
OVERLAP_WAIT_S = 60
# An operation waits for one of these, so that it runs into a fault of the nodes.
DISRUPTIVE = (*EXCLUSIVE_IN_REGION, "region_partition")


class Lanes:
    def __init__(self, system: System, directory: Path) -> None:
        self.system = system
        self.faults = Journal[Event](directory / "faults.jsonl")
        self.operations = Journal[Event](directory / "operations.jsonl")
        self.in_progress: list[Step] = []
        self.failures: list[str] = []

    def run(self) -> None:
        """Ends early if a step fails. At the end, the faults are repaired and the current operation is completed."""
        settings = self.system.settings
        with ThreadPoolExecutor(len(FAULT_LANES) + 1) as threads:
            try:
                threads.submit(self._run_lane, plan_operations(settings), self._operate)
                for lane in FAULT_LANES:
                    threads.submit(self._run_lane, plan_faults(settings, lane), self._inject)
                self.system.is_stopping.wait(settings.duration_s)
            finally:
                self.system.is_stopping.set()

    def _run_lane(self, steps: Iterator[Step], take: Callable[[Step], None]) -> None:
        for step in steps:
            if self.system.is_stopping.wait(step.pause_s):
                return
            try:
                take(step)
            except Exception:  # noqa: BLE001 - The history so far is still checked.
                self.failures.append(f"{step} failed:\n{traceback.format_exc()}")
                self.system.clock.log(self.failures[-1])
                self.system.is_stopping.set()

    def _inject(self, step: Step) -> None:
        if step.name in AFTER_UPGRADE and not self.system.has_all_faults:
            return
        if step.name not in EXCLUSIVE_IN_REGION:
            with self._recording(step, self.faults):
                FAULTS[step.name](self.system, step)
            return
        deployment = self.system.deployment
        with deployment.region_locks[step.region]:
            if self.system.is_stopping.is_set():
                return
            with self._recording(step, self.faults):
                FAULTS[step.name](self.system, step)
            for node in deployment.nodes_in(step.region):
                deployment.wait_until_serving(node)

    def _operate(self, step: Step) -> None:
        latest_start = self.system.clock.now() + OVERLAP_WAIT_S
        while not any(it.name in DISRUPTIVE for it in self.in_progress) and self.system.clock.now() < latest_start:
            if self.system.is_stopping.wait(POLL_S):
                return
        with self._recording(step, self.operations):
            OPERATIONS[step.name](self.system, step)

    @contextmanager
    def _recording(self, step: Step, journal: Journal[Event]) -> Iterator[None]:
        clock = self.system.clock
        clock.log(f"{step} starts")
        started_at = clock.now()
        self.in_progress.append(step)
        try:
            yield
        finally:
            self.in_progress.remove(step)
            journal.add(Event(step.name, started_at, clock.now(), step.region))
        clock.log(f"{step} has ended after {clock.now() - started_at:.0f} s")
