"""Random transactions, scripts, renames and locks on small groups of keys, each with its steps in Porcupine's model.

A single-key read may see a single-key write before other nodes do, so only groups without such writes get plain `GET`s.
"""

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from tests.faults.linearizability import Step
from tests.redis_contract.workloads import RELEASE
from tests.support.resp import Command, Error, Reply

SWAP = "return {redis.call('GETSET', KEYS[1], ARGV[1]), redis.call('GETSET', KEYS[2], ARGV[1])}"
RATE_LIMIT = "local hits = redis.call('INCR', KEYS[1]) redis.call('EXPIRE', KEYS[1], 3600) return hits"

_tokens = itertools.count(1)
# The last token that was sent for each lock.
_holders: dict[str, int] = {}


@dataclass(frozen=True)
class Request:
    commands: list[Command]
    steps: list[Step]

    def results(self, reply: Reply) -> list[int] | None:
        """Converts the last command's reply. Returns None if the outcome is unknown."""
        if reply == Error("ERR no such key"):
            return [0]
        if reply == "OK":
            return [1] * len(self.steps)
        if isinstance(reply, Error):
            return None
        return [int(item or 0) for item in (reply if isinstance(reply, list) else [reply])]


def single(command: str, key: str, value: int = 0) -> Request:
    return Request([(command, key, *([value] if value else []))], [Step(command, key, value)])


def multi(*requests: Request) -> Request:
    commands = [command for request in requests for command in request.commands]
    return Request([("MULTI",), *commands, ("EXEC",)], [step for request in requests for step in request.steps])


def read_all(group: str) -> Request:
    keys = [f"{group}:a", f"{group}:b"]
    return Request([("MGET", *keys)], [Step("GET", key) for key in keys])


def pair_request(rng: Random, group: str) -> Request:
    a, b = rng.sample([f"{group}:a", f"{group}:b"], 2)
    token = next(_tokens)
    return rng.choice(
        [
            multi(single("GETSET", a, token), single("GETSET", b, token)),
            multi(single("GETDEL", a), single("GETSET", b, token)),
            Request([("EVAL", SWAP, 2, a, b, token)], [Step("GETSET", a, token), Step("GETSET", b, token)]),
            Request([("MSET", a, token, b, token)], [Step("SET", a, token), Step("SET", b, token)]),
            Request([("RENAME", a, b)], [Step("RENAME", a, new_key=b)]),
            Request([("RENAME", a, b)], [Step("RENAME", a, new_key=b)]),
            single("GET", a),
            single("GET", b),
            read_all(group),
        ]
    )


def counter_request(rng: Random, group: str) -> Request:
    a, b = rng.sample([f"{group}:a", f"{group}:b"], 2)
    return rng.choice(
        [
            single("INCR", a),
            Request([("EVAL", RATE_LIMIT, 1, a)], [Step("INCR", a)]),
            multi(single("INCR", a), single("GET", a)),
            multi(single("INCR", a), single("INCR", b)),
            multi(single("INCR", a), single("GET", b)),
            read_all(group),
        ]
    )


def lock_request(rng: Random, group: str) -> Request:
    lock = f"{group}:a"
    holder = _holders.get(lock, -1)
    if rng.random() < 0.5:
        _holders[lock] = next(_tokens)
        return single("SETNX", lock, _holders[lock])
    release = Request([("EVAL", RELEASE, 1, lock, holder)], [Step("RELEASE", lock, holder)])
    return rng.choice([release, release, single("GETDEL", lock), read_all(group)])


REQUESTS_BY_KIND: dict[str, Callable[[Random, str], Request]] = {
    "pair": pair_request,
    "counter": counter_request,
    "lock": lock_request,
}
