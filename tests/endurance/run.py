"""One endurance run, from its first process to its recorded outcome."""

import json
import os
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

from tests.endurance import resources, visitors
from tests.endurance.excuses import CATCH_UP_S
from tests.endurance.history import Journal, Request
from tests.endurance.lanes import Lanes
from tests.endurance.schedule import has_upgrade
from tests.endurance.settings import Settings
from tests.endurance.system import System
from tests.faults.background import repeating

PROGRESS_INTERVAL_S = 30
SUPERVISOR_INTERVAL_S = 1
AUDIT_THREADS = 6


class Run:
    def __init__(self, settings: Settings, directory: Path) -> None:
        self.settings = settings
        self.directory = directory
        (directory / "timeouts.json").write_text(json.dumps(asdict(settings.timeouts)))
        is_old = settings.stays_on_previous_release or has_upgrade(settings)
        self.system = System(settings, directory, starts_on_previous_release=is_old)
        self.lanes = Lanes(self.system, directory)
        self.samples = Journal[resources.Sample](directory / "samples.jsonl")
        # The requests after all faults were repaired.
        self.audit: list[Request] = []
        self.forwarded = Counter[str]()
        self._reported_requests = 0

    def execute(self) -> None:
        system = self.system
        deployment = system.deployment
        with system:
            system.start()
            if not has_upgrade(self.settings):
                system.include_all_faults()
            system.clock.log(f"The sites are up. The schedule of seed {self.settings.seed} starts.")
            with repeating(deployment.restart_exited_nodes, pause=SUPERVISOR_INTERVAL_S):
                self._run_schedule()
                system.clock.log("Presenting every cookie in every region")
                with ThreadPoolExecutor(AUDIT_THREADS) as threads:
                    for requests in threads.map(visitors.Visitor.audit, system.visitors):
                        self.audit += requests
                try:
                    deployment.settle()
                    self.forwarded = system.forwarding.delivered()
                except AssertionError as failure:
                    self.lanes.failures.append(f"after the schedule: {failure}\n{failure.__cause__}")

    def _run_schedule(self) -> None:
        with (
            repeating(*(visitor.step for visitor in self.system.visitors), pause=visitors.PAUSE_S),
            repeating(self._sample, pause=resources.INTERVAL_S),
            repeating(self._report_progress, pause=PROGRESS_INTERVAL_S),
        ):
            self.lanes.run()
            # After this, no fault excuses anything.
            time.sleep(CATCH_UP_S)

    def _sample(self) -> None:
        resources.sample_nodes(self.system.deployment, self.samples)

    def _report_progress(self) -> None:
        requests = self.system.requests.entries[self._reported_requests :]
        self._reported_requests += len(requests)
        samples = self.samples.entries[-len(self.system.deployment.nodes) :]
        if not requests or not samples:
            return
        self.system.clock.log(
            f"{len(requests)} more requests, {sum(bool(it.error) for it in requests)} failed."
            f" Per node, up to {max(it.memory_mib for it in samples):.0f} MiB of memory,"
            f" {max(it.disk_mib for it in samples):.0f} MiB of disk"
            f" and {max(it.file_descriptors for it in samples)} descriptors. Load average {os.getloadavg()[0]:.1f}."
        )
