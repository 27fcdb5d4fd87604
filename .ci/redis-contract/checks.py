"""Assertions, polling and the tally of results."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

DEADLINE_SECONDS = 60


class Violation(Exception):
    """The server broke the contract."""


def require(condition: bool, message: str) -> None:
    if not condition:
        raise Violation(message)


def expect(actual: object, expected: object, what: str) -> None:
    if actual != expected:
        raise Violation(f"{what}: got {actual!r:.400}, expected {expected!r:.400}")


def wait_until(what: str, condition: Callable[[], bool], interval: float = 0.05) -> None:
    """Polls a condition. A connection error counts as "not yet"."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(interval)
    raise Violation(f"timed out waiting until {what}")


class Report:
    """Prints one line per test and counts the results."""

    def __init__(self) -> None:
        self.passed = 0
        self.failed = 0

    @contextmanager
    def test(self, name: str) -> Iterator[list[str]]:
        """Runs the block as a test. Notes that it appends to the list are printed if it passes."""
        started = time.monotonic()
        notes: list[str] = []
        try:
            yield notes
        except (Violation, OSError) as failure:
            self.fail(name, failure)
        else:
            self.passed += 1
            notes.append(f"{time.monotonic() - started:.1f} s")
            print(f"ok   {name} ({', '.join(notes)})", flush=True)

    def fail(self, name: str, failure: Exception) -> None:
        self.failed += 1
        print(f"FAIL {name}: {failure}", flush=True)
