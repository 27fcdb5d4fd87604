"""Chooses the order in which a request tries the nodes."""

from __future__ import annotations

import time
from collections.abc import Sequence

from ._config import Endpoint
from ._retry_budget import RetryBudget

COOLDOWN_SECONDS = 5.0


class Nodes:
    """Prefers nodes in the configured order, and puts failed ones last.

    It needs no lock: each dictionary operation is atomic, and a race only causes an extra probe.
    """

    def __init__(self, endpoints: Sequence[Endpoint]) -> None:
        self.retry_budget = RetryBudget()
        self._endpoints = endpoints
        self._failed_at: dict[Endpoint, float] = {}

    def __len__(self) -> int:
        return len(self._endpoints)

    def in_order(self, *, may_probe: bool) -> Sequence[Endpoint]:
        """After each cooldown, one request that `may_probe` tries a failed node in its usual position."""
        if not self._failed_at:
            return self._endpoints
        failed_at = self._failed_at.copy()
        for node in self._endpoints if may_probe else ():
            if node not in failed_at:
                break
            if time.monotonic() - failed_at[node] >= COOLDOWN_SECONDS:
                del failed_at[node]
                self.record_failure(node)
                break
        return sorted(self._endpoints, key=lambda node: (node in failed_at, failed_at.get(node, 0)))

    def record_failure(self, node: Endpoint) -> None:
        self._failed_at[node] = time.monotonic()

    def record_success(self, node: Endpoint) -> None:
        self._failed_at.pop(node, None)
