"""Runs each scenario in a thread of its own."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

from checks import Failure, wait_until
from native import native_logins
from scenarios import SCENARIOS
from verifying_client import UnknownOutcome


class Load:
    def __init__(self, new_client, native_client):
        self.scenarios = [*SCENARIOS, native_logins]
        self.clients = [*(new_client() for _ in SCENARIOS), native_client]
        self.is_stopping = threading.Event()
        self.threads = ThreadPoolExecutor(len(self.scenarios))
        self.runs = [self.threads.submit(self._run, *pair) for pair in zip(self.clients, self.scenarios, strict=True)]

    def _run(self, client, scenario):
        while True:
            # After an unknown outcome, the scenario starts again with a new key.
            with contextlib.suppress(UnknownOutcome):
                for write in scenario():
                    if self.is_stopping.is_set():
                        return
                    client.apply(write)

    def advance(self, writes):
        """Waits until each scenario has made so many more writes."""
        starts = [client.acknowledged for client in self.clients]
        # Each write has its own deadline, so that a slow machine is not mistaken for a stalled cluster.
        for count in range(1, writes + 1):
            for client, scenario, start in zip(self.clients, self.scenarios, starts, strict=True):
                self._await(client, start + count, scenario.__name__)

    def _await(self, client, acknowledged, name):
        def has_advanced():
            self._raise_failures()
            return client.acknowledged >= acknowledged

        wait_until(has_advanced, f"write {acknowledged} of the scenario {name} is acknowledged")

    def stop(self):
        self.is_stopping.set()
        self.threads.shutdown()
        self._raise_failures()

    def _raise_failures(self):
        failures = [run.exception() for run in self.runs if run.done() and run.exception()]
        if failures:
            raise Failure("\n    ".join(map(repr, failures)))
