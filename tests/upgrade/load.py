"""Runs each scenario in a separate thread."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.support.polling import wait_until
from tests.upgrade.native import NativeClient, native_logins
from tests.upgrade.scenarios import SCENARIOS
from tests.upgrade.transports import over_grpc, over_http
from tests.upgrade.verifying_client import RedisClient, UnknownOutcome

# The pause between a scenario's writes while no test waits for it. Without one, the load starves the restarting node.
BACKGROUND_PACE_S = 0.25


class Load:
    def __init__(self, cluster):
        self.protocols = {
            "Redis": [RedisClient(cluster.nodes, cluster.binaries) for _ in SCENARIOS],
            "gRPC": [NativeClient(cluster, over_grpc(cluster))],
            "HTTP": [NativeClient(cluster, over_http(cluster))],
        }
        self.clients = list(itertools.chain(*self.protocols.values()))
        scenarios = [*SCENARIOS, native_logins, native_logins]
        self.names = [*(scenario.__name__ for scenario in SCENARIOS), "gRPC logins", "HTTP logins"]
        self.awaited_writes = dict.fromkeys(self.clients, 0)
        self.is_stopping = threading.Event()
        self.threads = ThreadPoolExecutor(len(scenarios))
        self.runs = [self.threads.submit(self._run, *pair) for pair in zip(self.clients, scenarios, strict=True)]

    def _run(self, client, scenario):
        while not self.is_stopping.is_set():
            # After an unknown outcome, the scenario starts again with a new key.
            with contextlib.suppress(UnknownOutcome):
                for write in scenario():
                    is_awaited = client.acknowledged < self.awaited_writes[client]
                    if self.is_stopping.wait(0 if is_awaited else BACKGROUND_PACE_S):
                        return
                    client.apply(write)

    def advance(self, writes):
        """Fails unless each scenario makes so many more writes, and reads them back at every serving node."""
        starts = [client.acknowledged for client in self.clients]
        self.awaited_writes = {client: start + writes for client, start in zip(self.clients, starts, strict=True)}
        # Each write has its own deadline, so that a slow machine is not mistaken for a stalled cluster.
        for count in range(1, writes + 1):
            for client, name, start in zip(self.clients, self.names, starts, strict=True):
                self._await(client, start + count, name)

    def write_through(self, node):
        """Fails unless the node's current process acknowledges a write in each protocol."""

        def has_written(clients):
            self._raise_failures()
            return any(node.process in client.writers for client in clients)

        for protocol, clients in self.protocols.items():
            wait_until(f"{node.name} acknowledges a {protocol} write", partial(has_written, clients))

    def _await(self, client, acknowledged, name):
        def has_advanced():
            self._raise_failures()
            return client.acknowledged >= acknowledged

        wait_until(f"write {acknowledged} of the scenario {name} is acknowledged", has_advanced)

    def stop(self):
        self.is_stopping.set()
        self.threads.shutdown()
        self._raise_failures()

    def _raise_failures(self):
        failures = [run.exception() for run in self.runs if run.done() and run.exception()]
        if failures:
            raise ExceptionGroup("the load failed", failures)
