"""Resets locks and connections in the child process after a fork."""

from __future__ import annotations

import os
import weakref
from abc import ABC, abstractmethod


class ProcessLocal(ABC):
    """An object with state that a child process must not share with its parent."""

    def __init__(self) -> None:
        self._reset_process_state()
        _instances.add(self)

    @abstractmethod
    def _reset_process_state(self) -> None:
        """Creates that state. Runs at construction, and in the child after each fork."""


_instances: weakref.WeakSet[ProcessLocal] = weakref.WeakSet()


def _reset_all() -> None:
    for instance in _instances:
        instance._reset_process_state()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_all)
