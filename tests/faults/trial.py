"""Runs one row of the matrix under load: the fault, the diagnosis, the repair and a final audit."""

import statistics
import time
from collections import Counter

from tests.faults.background import repeating
from tests.faults.clients import RECOVERY_S, ControlClient, HttpClient, RedisClient, Request, SessionClient
from tests.faults.diagnosis import missing_diagnoses
from tests.faults.linearizability import illegal_keys
from tests.faults.oracle import Ledger
from tests.faults.probes import Probe
from tests.faults.region import Region
from tests.faults.results import CONTROL, HTTP, REDIS, Cell, longest_stall
from tests.faults.rows import Row
from tests.support.node import Node
from tests.support.polling import wait_until

# For each system, across its clients.
REQUESTS_PER_S = 120
# How long the load runs before the fault, and after the recovery.
MARGIN_S = 1
# Outlasts the 3 seconds after which a node closes a silent link, and the 4 that a starting node waits for its peers.
FAULT_S = 6
UNREADY_WITHIN_S = 5
RETURN_WITHIN_S = 30
# Below one lease (300 ms), so a region that waits for the bad node on each write does not pass as recovered.
MEDIAN_WRITE_S_MAX = 0.2
EVICTIONS = "sojourn_in_sync_evictions_total"


class Trial:
    def __init__(self, region: Region, row: Row) -> None:
        self.region = region
        self.cluster = region.cluster
        self.row = row
        self.started_at = self.injected_at = self.repaired_at = time.monotonic()
        self.bad: Node | None = None
        self.problems: list[str] = []
        nodes = region.nodes
        self.probes = [Probe(node, self.log) for node in nodes]
        self.ledgers = {system: Ledger() for system in (REDIS, HTTP, CONTROL)}
        self.clients: dict[str, list[SessionClient]] = {
            REDIS: [RedisClient(node, self.ledgers[REDIS]) for node in nodes],
            HTTP: [HttpClient(node, self.ledgers[HTTP], self.cluster.api_key) for node in nodes],
        }
        if row.has_control:
            ledger = self.ledgers[CONTROL]
            self.clients[CONTROL] = [ControlClient(host.node, ledger, host.sentinel_port) for host in region.hosts]

    def log(self, message: str) -> None:
        print(f"{time.monotonic() - self.started_at:6.1f} s  {message}\n", end="", flush=True)

    def run(self) -> dict[str, Cell]:
        """Collects the failed checks in `problems`, so that a failing row still has its results."""
        if self.row.prepare:
            self.log("preparing")
            self.row.prepare(self.region, self.ledgers[REDIS])
        clients = [client for group in self.clients.values() for client in group]
        with (
            self.region.other_regions_down(),
            repeating(*(client.step for client in clients), pause=len(self.probes) / REQUESTS_PER_S),
            repeating(*(probe.poll for probe in self.probes), pause=0.1),
        ):
            time.sleep(MARGIN_S)
            self._run_fault()
            self._wait_for_return()
        self._check_convergence()
        for system, group in self.clients.items():
            for client in group:
                client.close()
                if not client.audit() and system != CONTROL:
                    self.problems.append(f"{system}: audit at {client.node.name}: {client.requests[-1].error}")
                client.close()
        self._check_healthy_nodes()
        return {system: self._judge(system) for system in self.clients}

    def _run_fault(self) -> None:
        with self.row.fault(self.region):
            self.injected_at = time.monotonic()
            self.log("fault injected")
            time.sleep(FAULT_S)
            suspects = (probe for probe in self.probes if probe.node.name in self.row.bad_nodes)
            if unready := next((probe for probe in suspects if not probe.is_ready), None):
                self.bad = unready.node
                self.problems += missing_diagnoses(self.cluster, self.bad, self.region.nodes[-1])
                if unready.last_ready_at > self.injected_at + UNREADY_WITHIN_S:
                    self.problems.append(f"{self.bad.name} reported ready over {UNREADY_WITHIN_S} s into the fault")
            elif None not in self.row.bad_nodes:
                self.bad = self.region.target.node
                self.problems.append("the bad node still reports ready")
        self.repaired_at = time.monotonic()
        self.log("fault repaired")

    def _wait_for_return(self) -> None:
        def have_returned() -> bool:
            return all(it.last_ready_at > max(it.last_unready_at, self.repaired_at) + MARGIN_S for it in self.probes)

        try:
            wait_until("all nodes are ready again", have_returned, timeout=RETURN_WITHIN_S)
        except AssertionError as timeout:
            self.problems.append(str(timeout))

    @property
    def _normal_from(self) -> float:
        return self.injected_at + (RECOVERY_S if self.bad else 0)

    def _check_healthy_nodes(self) -> None:
        for probe in self.probes:
            if probe.node is not self.bad and probe.last_unready_at > self._normal_from:
                self.problems.append(f"the healthy node {probe.node.name} was not ready")
            if not self.bad and probe.node.metric(EVICTIONS):
                self.problems.append(f"{probe.node.name} saw an eviction, although no node was bad")

    def _check_convergence(self) -> None:
        try:
            self.cluster.settle(RETURN_WITHIN_S)
        except AssertionError as timeout:
            self.problems.append(str(timeout))

    def _judge(self, system: str) -> Cell:
        ledger = self.ledgers[system]
        illegal = illegal_keys(ledger.histories, self.cluster.directory / f"{system}.json")
        violations = Counter(ledger.violations + [f"{key} is not linearizable" for key in illegal])
        bad = self.region.target.node if system == CONTROL else self.bad
        by_client = [client.requests for client in self.clients[system] if client.node is not bad]
        requests = [request for requests in by_client for request in requests]
        errors = Counter(request.error for request in requests if request.error)
        cell = Cell(errors.total(), max(map(longest_stall, by_client)), violations.total())
        self.log(f"{system}: {cell} in {len(requests):,} requests {dict(errors) or ''}")
        if system != CONTROL:
            self.problems += [f"{system}: {violation} ({count}×)" for violation, count in violations.items()]
            self._check_recovery(system, cell, requests)
        return cell

    def _check_recovery(self, system: str, cell: Cell, requests: list[Request]) -> None:
        if cell.stall_s > RECOVERY_S:
            self.problems.append(f"{system}: a healthy node stalled for {cell.stall_s:.1f} s")
        later = [request for request in requests if request.end > self._normal_from]
        if failed := [request for request in later if request.error]:
            last = max(failed, key=lambda request: request.end)
            period = f"{last.start - self.started_at:.1f} to {last.end - self.started_at:.1f} s"
            self.problems.append(
                f"{system}: {len(failed)} late errors, the last in {last.action} at {period}: {last.error}"
            )
        for phase, is_repaired in (("during the fault", False), ("after the repair", True)):
            writes = [it for it in later if it.action == "write" and (it.start > self.repaired_at) == is_repaired]
            median = statistics.median([write.end - write.start for write in writes] or [0])
            if self.bad and median > MEDIAN_WRITE_S_MAX:
                self.problems.append(f"{system}: the median write took {median:.2f} s {phase}")
