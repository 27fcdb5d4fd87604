"""Chooses the order in which a request tries the nodes."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from ._call import Call
from ._config import Endpoint
from ._fork import ProcessLocal
from ._retry_budget import RetryBudget
from ._router import Router

COOLDOWN_SECONDS = 5.0


class Nodes:
    """Prefers a session's replicas, and then the configured URLs in their order, with failed ones last.

    It needs no lock: each dictionary operation is atomic, and a race only causes an extra probe.
    """

    def __init__(self, endpoints: Sequence[Endpoint], router: ProcessLocal[Router] | None) -> None:
        self.retry_budget = RetryBudget()
        self._endpoints = endpoints
        self._router = router
        self._failed_at: dict[Endpoint, float] = {}

    def in_order(self, call: Call[Any], *, may_probe: bool) -> Sequence[Endpoint]:
        replicas = self._router.get().replicas(call) if self._router else []
        # A request that a replica will serve must not use up the probe.
        return [*replicas, *self._configured_in_order(may_probe=may_probe and not replicas)]

    def _configured_in_order(self, *, may_probe: bool) -> Sequence[Endpoint]:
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
        if self._router and node.is_learned:
            self._router.get().record_failure(node)
        else:
            self._failed_at[node] = time.monotonic()

    def record_overload(self, node: Endpoint) -> None:
        """A busy replica stays in use, because avoiding it would only move its load to the others."""
        if not node.is_learned:
            self.record_failure(node)

    def record_success(self, node: Endpoint) -> None:
        if self._router and node.is_learned:
            self._router.get().record_success(node)
        else:
            self._failed_at.pop(node, None)

    def observe_routes_epoch(self, epoch: int | None) -> None:
        if self._router:
            self._router.get().observe(epoch)
