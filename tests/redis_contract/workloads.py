"""Concurrent workloads, each with the invariant that its history must satisfy.

A command that gets an error, a timeout or a closed connection has an unknown outcome: it may take effect or not.
"""

from __future__ import annotations

import itertools
import secrets
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from tests.support.resp import Argument, Client, Command, Reply

RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
INCREMENT = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n"
TRANSFER = """local from, to = redis.call('get', KEYS[1]), redis.call('get', KEYS[2])
redis.call('set', KEYS[1], from - ARGV[1]) redis.call('set', KEYS[2], to + ARGV[1]) return 1"""


class UnknownOutcome(Exception):
    """A command was not acknowledged."""


class Caller(Protocol):
    """A client of one node. Its methods raise UnknownOutcome."""

    def __call__(self, *command: Argument) -> Reply: ...

    def pipeline(self, commands: list[Command]) -> list[Reply]: ...

    def elsewhere(self, *command: Argument) -> Reply:
        """Sends the command to another node."""


class Workload(ABC):
    """The history of a few fresh keys. Several threads call `step`, and `check` runs once all faults have ended."""

    def __init__(self) -> None:
        self.key = f"history:{secrets.token_hex(8)}"
        self.unknown: list[UnknownOutcome] = []
        self.acknowledged: list[int] = []
        self.tokens = itertools.count(1)
        self.setup_lock = threading.Lock()
        self.is_set_up: bool | None = None

    def attempt(self, caller: Caller) -> None:
        token = next(self.tokens)
        try:
            # Threads queue here during the setup, so that they start their steps together.
            with self.setup_lock:
                if self.is_set_up is None:
                    self.is_set_up = False
                    caller.pipeline(self.setup())
                    self.is_set_up = True
            if self.is_set_up:
                self.step(caller, token)
                self.acknowledged.append(token)
        except UnknownOutcome as outcome:
            self.unknown.append(outcome)

    def setup(self) -> list[Command]:
        return []

    @abstractmethod
    def step(self, caller: Caller, token: int) -> None: ...

    @abstractmethod
    def check(self, client: Client) -> None: ...


@dataclass
class Increment:
    started: float
    ended: float
    result: int


class Count(Workload):
    """No increment is lost or repeated, results follow real time, and other nodes return them."""

    def __init__(self, increment: Callable[[Caller, str], int | None], read: Callable[[str], Command]) -> None:
        super().__init__()
        self.increment = increment
        self.read = read(self.key)
        self.increments: list[Increment] = []

    def step(self, caller: Caller, token: int) -> None:
        started = time.monotonic()
        result = self.increment(caller, self.key)
        if result is not None:
            self.increments.append(Increment(started, time.monotonic(), result))
            seen = int(caller.elsewhere(*self.read) or 0)
            assert seen >= result, f"another node returned {seen} after {result} was acknowledged"

    def check(self, client: Client) -> None:
        ordered = sorted(self.increments, key=lambda increment: increment.result)
        latest_start = 0.0
        for earlier, later in itertools.pairwise(ordered):
            assert earlier.result < later.result, f"two increments returned {later.result}"
            latest_start = max(latest_start, earlier.started)
            assert later.ended > latest_start, f"{later.result} was returned before a lower result was requested"
        final = int(client(*self.read) or 0)
        lowest = ordered[-1].result if ordered else 0
        highest = len(ordered) + len(self.unknown)
        assert lowest <= final <= highest, f"the count ended at {final}, not between {lowest} and {highest}"


def watched_increment(caller: Caller, key: str) -> int | None:
    value = int(caller.pipeline([("WATCH", key), ("GET", key)])[1] or 0) + 1
    return value if caller.pipeline([["MULTI"], ("SET", key, value), ["EXEC"]])[2] == ["OK"] else None


class Swap(Workload):
    """GETSET hands each value to exactly one caller."""

    def __init__(self) -> None:
        super().__init__()
        self.returned: list[Reply] = []

    def step(self, caller: Caller, token: int) -> None:
        self.returned.append(caller("GETSET", self.key, token))

    def check(self, client: Client) -> None:
        values = [int(value or 0) for value in (*self.returned, client("GET", self.key))]
        assert len(set(values)) == len(values), "distinct values returned"
        lost = set(self.acknowledged) - set(values)
        assert len(lost) <= len(self.unknown), f"{len(lost)} acknowledged values were never returned"


class Race(Workload):
    """Exactly one caller succeeds."""

    def __init__(self, command: str, setup: str = "", *, winner_in: tuple[str, ...] = ()) -> None:
        """`winner_in` are reads that must return the winner's token. Templates may use {key} and {token}."""
        super().__init__()
        self.command = command
        self.setup_command = setup
        self.winner_in = winner_in
        self.winners: list[int] = []

    def fill(self, template: str, token: int = 0) -> Command:
        return template.format(key=self.key, token=token).split()

    def setup(self) -> list[Command]:
        return [self.fill(self.setup_command)] if self.setup_command else []

    def wins(self, caller: Caller, token: int) -> bool:
        return caller(*self.fill(self.command, token)) not in (None, 0)

    def step(self, caller: Caller, token: int) -> None:
        if self.wins(caller, token):
            self.winners.append(token)

    def check(self, client: Client) -> None:
        if not self.unknown:
            assert len(self.winners) == 1, "callers that succeeded"
        assert len(self.winners) <= 1, f"{len(self.winners)} callers succeeded"
        for winner, read in itertools.product(self.winners, self.winner_in):
            assert client(*self.fill(read)) == b"%d" % winner, read


class MultiKeyRace(Race):
    def check(self, client: Client) -> None:
        # Keys with different owners are not atomic together if an owner fails during the commit.
        if not self.unknown:
            super().check(client)


class Rename(MultiKeyRace):
    """One caller moves the value, and it exists once."""

    def __init__(self) -> None:
        super().__init__("RENAME {key} {key}:{token}", "SET {key} value")

    def wins(self, caller: Caller, token: int) -> bool:
        return bool(caller(*self.fill(self.command, token)) == "OK")

    def check(self, client: Client) -> None:
        super().check(client)
        if not self.unknown:
            found = [token for token in self.acknowledged if client("GET", f"{self.key}:{token}") == b"value"]
            assert (found, client("EXISTS", self.key)) == (self.winners, 0), "targets, and the source"


class Lock(Workload):
    """A lock taken by SET NX and released by a script has one holder at a time."""

    def __init__(self) -> None:
        super().__init__()
        self.held: list[tuple[float, float]] = []

    def step(self, caller: Caller, token: int) -> None:
        if caller("SET", self.key, token, "NX", "EX", 3_600) is None:
            assert caller("EVAL", RELEASE, 1, self.key, token) == 0, "release by a caller without the lock"
            return
        acquired = time.monotonic()
        assert caller.elsewhere("GET", self.key) == b"%d" % token, "the holder at another node"
        self.held.append((acquired, time.monotonic()))
        assert caller("EVAL", RELEASE, 1, self.key, token) == 1, "release by the holder"

    def check(self, client: Client) -> None:
        for first, second in itertools.pairwise(sorted(self.held)):
            assert first[1] < second[0], "two callers held the lock"
        if not self.unknown:
            assert bool(self.held), "nobody got the lock"
            assert client("GET", self.key) is None, "the released lock"


class Transfer(Workload):
    """Transfers between three accounts keep the total, and each applies exactly once."""

    BALANCE = 1_000

    def __init__(self, *, by_script: bool) -> None:
        super().__init__()
        self.by_script = by_script
        self.accounts = [f"{self.key}:{index}" for index in range(3)]
        self.changes: list[tuple[str, int]] = []
        self.totals: list[int] = []

    def setup(self) -> list[Command]:
        return [("SET", account, self.BALANCE) for account in self.accounts]

    def step(self, caller: Caller, token: int) -> None:
        source, target = list(itertools.permutations(self.accounts, 2))[token % 6]
        if self.by_script:
            is_done = caller("EVAL", TRANSFER, 2, source, target, token) == 1
        else:
            _, debited, credited = caller.pipeline([("WATCH", source, target), ("GET", source), ("GET", target)])
            assert None not in (debited, credited), "an acknowledged account is missing"
            writes = [("SET", source, int(debited) - token), ("SET", target, int(credited) + token)]
            is_done = caller.pipeline([["MULTI"], *writes, ["EXEC"]])[-1] == ["OK", "OK"]
        if is_done:
            self.changes += [(source, -token), (target, token)]
        self.totals.append(sum(int(balance or 0) for balance in caller("MGET", *self.accounts)))

    def check(self, client: Client) -> None:
        # Keys with different owners are not atomic together if an owner fails during the commit.
        if self.unknown:
            return
        assert set(self.totals) == {3 * self.BALANCE}, "totals seen by MGET"
        for account in self.accounts:
            balance = self.BALANCE + sum(amount for name, amount in self.changes if name == account)
            assert client("GET", account) == b"%d" % balance, "final balance"


class ReadYourWrites(Workload):
    """Another node returns each acknowledged write, and a logout is final."""

    def __init__(self, *, has_logout_rules: bool) -> None:
        super().__init__()
        self.has_logout_rules = has_logout_rules
        self.logged_out: list[str] = []

    def step(self, caller: Caller, token: int) -> None:
        key = f"never:{self.key}:{token}"
        for value in (b"first", b"second"):
            caller("SET", key, value)
            assert caller.elsewhere("GET", key) == value, "GET at another node after SET"
        assert caller("DEL", key) == 1, "DEL"
        self.logged_out.append(key)
        if self.has_logout_rules:
            assert caller.elsewhere("SET", key, "stale") == "OK", "stale write"
        assert caller.elsewhere("GET", key) is None, "GET at another node after DEL"

    def check(self, client: Client) -> None:
        assert client("EXISTS", self.key, *self.logged_out) == 0, "logouts undone"


def get(key: str) -> Command:
    return ("GET", key)


Factories = dict[str, Callable[[], Workload]]
WORKLOADS: Factories = {
    "INCR": lambda: Count(lambda caller, key: caller("INCR", key), get),
    "HINCRBY": lambda: Count(lambda caller, key: caller("HINCRBY", key, "n", 1), lambda key: ("HGET", key, "n")),
    "APPEND": lambda: Count(lambda caller, key: caller("APPEND", key, "x"), lambda key: ("STRLEN", key)),
    "script counter": lambda: Count(lambda caller, key: caller("EVAL", INCREMENT, 1, key), get),
    "WATCH counter": lambda: Count(watched_increment, get),
    "GETSET": Swap,
    "GETDEL": lambda: Race("GETDEL {key}", "SET {key} token"),
    "DEL": lambda: Race("DEL {key}", "SET {key} token"),
    "SADD": lambda: Race("SADD {key} member"),
    "HSETNX": lambda: Race("HSETNX {key} field {token}", winner_in=("HGET {key} field",)),
    "SET NX": lambda: Race("SET {key} {token} NX", winner_in=("GET {key}",)),
    "MSETNX": lambda: MultiKeyRace("MSETNX {key} {token} {key}:b {token}", winner_in=("GET {key}", "GET {key}:b")),
    "RENAME": Rename,
    "lock": Lock,
    "WATCH transfer": lambda: Transfer(by_script=False),
    "script transfer": lambda: Transfer(by_script=True),
    "read your writes": lambda: ReadYourWrites(has_logout_rules=True),
}
CONTROL_WORKLOADS = WORKLOADS | {"read your writes": lambda: ReadYourWrites(has_logout_rules=False)}
