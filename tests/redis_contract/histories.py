"""Runs the workloads from concurrent clients while nodes fail, and checks their histories."""

from __future__ import annotations

import itertools
import random
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

from tests.redis_contract.workloads import WORKLOADS, Count, Factories, Swap, UnknownOutcome, Workload
from tests.support.polling import wait_until
from tests.support.resp import Argument, Client, Command, Error, Reply

WORKERS = 10
# So many consecutive steps go to the same keys, which makes the workers contend.
STEPS_PER_WORKLOAD = 10
STEPS_PER_CYCLE = STEPS_PER_WORKLOAD * len(WORKLOADS)


class Worker:
    """A client that prefers one node, and avoids those that the test has taken down."""

    def __init__(self, history: History, home: int) -> None:
        self.history = history
        self.home = home
        self.node = home
        self.clients: dict[int, Client] = {}

    def run(self) -> None:
        try:
            while not self.history.is_over.is_set():
                name, workload = self.history.next_workload()
                self.node = self.home if self.home in self.history.ports else random.choice(self.history.ports)
                try:
                    workload.attempt(self)
                except AssertionError as violation:
                    self.history.violations.setdefault(name, str(violation))
        finally:
            self.disconnect()

    def disconnect(self) -> None:
        while self.clients:
            self.clients.popitem()[1].close()

    def send(self, port: int, commands: list[Command]) -> list[Reply]:
        try:
            if port not in self.clients:
                self.clients[port] = Client(port, self.history.timeout)
            replies = self.clients[port].pipeline(commands)
        except OSError as failure:
            self.disconnect()
            raise UnknownOutcome(repr(failure)) from failure
        for reply in itertools.chain(replies, *(reply for reply in replies if isinstance(reply, list))):
            if isinstance(reply, Error) and reply.text != "ERR no such key":
                # A new connection has no WATCH or MULTI left over.
                self.disconnect()
                raise UnknownOutcome(reply.text)
        return replies

    def __call__(self, *command: Argument) -> Reply:
        return self.pipeline([command])[0]

    def pipeline(self, commands: list[Command]) -> list[Reply]:
        return self.send(self.node, commands)

    def elsewhere(self, *command: Argument) -> Reply:
        others = [port for port in self.history.ports if port != self.node]
        return self.send(random.choice(others or [self.node]), [command])[0]


class History:
    """One run of all workloads. Faults are paced by the number of steps, not by time."""

    def __init__(self, ports: list[int], timeout: float, factories: Factories = WORKLOADS) -> None:
        self.factories = factories
        self.all_ports = ports
        self.ports = ports
        self.timeout = timeout
        self.lock = threading.Lock()
        self.steps = 0
        self.is_over = threading.Event()
        self.workloads: dict[str, list[Workload]] = {name: [] for name in factories}
        self.violations: dict[str, str] = {}
        self.workers: list[Future[None]] = []

    def next_workload(self) -> tuple[str, Workload]:
        with self.lock:
            name = list(self.factories)[self.steps % STEPS_PER_CYCLE // STEPS_PER_WORKLOAD]
            instances = self.workloads[name]
            if self.steps % STEPS_PER_WORKLOAD == 0:
                # Counters and swaps keep three keys throughout, so that their histories span changes of owner.
                is_reused = len(instances) == 3 and isinstance(instances[0], (Count, Swap))
                instances.append(instances.pop(0) if is_reused else self.factories[name]())
            self.steps += 1
            return name, instances[-1]

    def advance(self, cycles: float) -> None:
        """The deadline applies to each step, so that a slow machine passes and a stalled cluster fails."""
        target = self.steps + cycles * STEPS_PER_CYCLE
        while self.steps < target and not any(map(Future.done, self.workers)):
            wait_until("the workers advance", partial(self.has_passed, self.steps), interval=0.01)

    def has_passed(self, steps: int) -> bool:
        return self.steps > steps

    def avoid(self, port: int | None) -> None:
        self.ports = [other for other in self.all_ports if other != port]

    def record(self, scenario: Callable[[], None]) -> None:
        with ThreadPoolExecutor(WORKERS) as pool:
            homes = itertools.islice(itertools.cycle(self.ports), WORKERS)
            self.workers = [pool.submit(Worker(self, home).run) for home in homes]
            try:
                scenario()
            finally:
                self.is_over.set()
        for worker in self.workers:
            worker.result()

    def unknown_outcomes(self) -> Counter[str]:
        instances = itertools.chain(*self.workloads.values())
        return Counter(str(outcome) for workload in instances for outcome in workload.unknown)

    def check(self) -> str:
        """Checks every history against the final state at every node, and returns a summary."""
        for port in self.all_ports:
            with Client(port) as client:
                for name, instances in self.workloads.items():
                    try:
                        assert any(workload.acknowledged for workload in instances), "no step was acknowledged"
                        for workload in instances:
                            workload.check(client)
                    except AssertionError as violation:
                        self.violations.setdefault(name, str(violation))
        assert not self.violations, "".join(f"\n  {name}: {text}" for name, text in self.violations.items())
        return f"{self.steps:,} steps, {self.unknown_outcomes().total()} unknown outcomes"
