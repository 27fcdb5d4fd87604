"""Gives each process its own locks, threads and connections."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class ProcessLocal(Generic[T]):
    """A value that each process creates at its first use.

    It checks the process ID every time, because servers such as uWSGI fork without running Python's fork hooks.
    """

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        # A child keeps its parent's value unused. Finalizing it could close file descriptors that were since reused.
        self._by_process: dict[int, T] = {}

    def get(self) -> T:
        process = os.getpid()
        if process not in self._by_process:
            # Racing threads agree on one value without a lock, which a fork could copy while it is held.
            self._by_process.setdefault(process, self._create())
        return self._by_process[process]
