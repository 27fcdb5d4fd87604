"""Waits for a condition instead of a fixed time."""

import time
from collections.abc import Callable

DEADLINE_S = 60


def wait_until(
    what: str,
    condition: Callable[[], object],
    *,
    timeout: float = DEADLINE_S,
    interval: float = 0.02,
    ignore: tuple[type[Exception], ...] = (),
) -> None:
    """Polls until the condition is true. The exceptions in `ignore` count as false."""
    deadline = time.monotonic() + timeout
    last_error = None
    while True:
        try:
            if condition():
                return
        except ignore as error:
            last_error = error
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout} s waiting until {what}") from last_error
        time.sleep(interval)
