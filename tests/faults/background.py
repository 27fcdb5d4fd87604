"""Repeats actions in threads."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager


@contextmanager
def repeating(*actions: Callable[[], object], pause: float = 0) -> Iterator[None]:
    """Repeats each action in its own thread until the context exits, which raises any exception of an action."""
    stopped = threading.Event()

    def repeat(action: Callable[[], object]) -> None:
        while not stopped.is_set():
            action()
            stopped.wait(pause)

    with ThreadPoolExecutor(len(actions)) as threads:
        futures = [threads.submit(repeat, action) for action in actions]
        try:
            yield
        finally:
            stopped.set()
        for future in futures:
            future.result()
