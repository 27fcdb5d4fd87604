"""Assertions, polling, and the report of passed and failed tests."""

import signal
import sys
import time
import traceback

DEADLINE_S = 120
POLL_S = 0.02


class Failure(Exception):
    """A check failed."""


def require(condition, message):
    if not condition:
        raise Failure(message)


def expect(actual, expected, what):
    require(actual == expected, f"{what}: expected {expected!r:.300}, got {actual!r:.300}")


def wait_until(condition, what):
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        require(time.monotonic() < deadline, f"timed out after {DEADLINE_S} s waiting until {what}")
        time.sleep(POLL_S)


class Report:
    def __init__(self):
        self.passed = 0
        self.failed = 0
        # Unwinding stops the servers.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    def run(self, name, test, *arguments):
        """Runs a test, which may return a summary of what it covered."""
        started = time.monotonic()
        try:
            summary = test(*arguments)
        except (Failure, OSError) as failure:
            self.failed += 1
            print(f"FAIL {name}: {failure if isinstance(failure, Failure) else traceback.format_exc()}", flush=True)
        else:
            self.passed += 1
            print(f"ok   {name}{f': {summary}' if summary else ''} ({time.monotonic() - started:.1f} s)", flush=True)

    def finish(self):
        """Prints the totals and returns the exit code."""
        print(f"{self.passed} passed, {self.failed} failed")
        return int(self.failed > 0 or self.passed == 0)
