"""Writes sessions, and checks that a node has exactly those that were acknowledged."""

import random
from collections.abc import Iterable

from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.resp import Command, Error, Reply

BATCH_SIZE = 200


class Sessions:
    def __init__(self) -> None:
        # A write without a reply may or may not have been applied.
        self.possible_values: dict[str, list[Reply]] = {}
        self.random = random.Random(53)
        self.round = 0

    def write(self, node: Node, numbers: Iterable[int]) -> None:
        """Saves the sessions that are not logged out, and logs out a tenth of the existing ones."""
        self.round += 1
        changes: dict[str, bytes | None] = {}
        for key in (f"sess:{number:032}" for number in numbers):
            if None not in self.possible_values.get(key, []):
                is_logout = key in self.possible_values and self.random.random() < 0.1
                changes[key] = None if is_logout else f"{self.round}:{self.random.randbytes(300).hex()}".encode()
        with node.connect() as client:
            for keys in in_batches(changes):
                for key in keys:
                    self.possible_values.setdefault(key, [None]).append(changes[key])
                replies = client.pipeline([command_for(key, changes[key]) for key in keys])
                for key, reply in zip(keys, replies, strict=True):
                    if not isinstance(reply, Error):
                        self.possible_values[key] = [changes[key]]

    def check(self, node: Node) -> bool:
        """Fails on any wrong value. Returns false if some reads failed."""
        has_read_all = True
        with node.connect() as client:
            for keys in in_batches(self.possible_values):
                for key, reply in zip(keys, client.pipeline([("GET", key) for key in keys]), strict=True):
                    has_read_all &= not isinstance(reply, Error)
                    if not isinstance(reply, Error) and reply not in self.possible_values[key]:
                        expected = [f"{value!r:.10}" for value in self.possible_values[key]]
                        raise AssertionError(f"{key} at {node.name} is {reply!r:.10}, expected one of {expected}")
        return has_read_all

    def wait_until_served(self, node: Node) -> None:
        wait_until(f"{node.name} serves all sessions", lambda: node.is_ready() and self.check(node), ignore=(OSError,))


def command_for(key: str, value: bytes | None) -> Command:
    return ("DEL", key) if value is None else ("SET", key, value, "EX", 86_400)


def in_batches(keys: Iterable[str]) -> list[list[str]]:
    listed = list(keys)
    return [listed[first : first + BATCH_SIZE] for first in range(0, len(listed), BATCH_SIZE)]
