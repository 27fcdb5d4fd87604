"""Chooses the order in which a new connection tries the IP addresses of a host name."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from dataclasses import replace

from ._config import Endpoint
from ._resolver import is_address
from ._steps import Attempt


class Addresses:
    """Keeps the resolver's order, but puts failed addresses last. A race between threads only forgets a failure."""

    def __init__(self) -> None:
        self._failed_at: dict[Endpoint, dict[str, float]] = {}

    def in_order(self, attempt: Attempt, resolved: Iterable[str]) -> Iterator[tuple[str, Attempt]]:
        """Yields each address with its share of the time to connect. Asking for the next one records a failure."""
        known = self._failed_at.get(attempt.node, {})
        failed_at = {address: known.get(address, 0) for address in resolved}
        required = attempt.required_address
        ordered = [required] if required else sorted(failed_at, key=failed_at.__getitem__)
        self._failed_at[attempt.node] = failed_at
        for address in ordered:
            deadline = attempt.connect_deadline
            if address != ordered[-1]:
                deadline = (time.monotonic() + deadline) / 2
            yield address, replace(attempt, connect_deadline=deadline)
            self.record_failure(attempt.node, address)

    def may_have_several(self, node: Endpoint) -> bool:
        known = self._failed_at.get(node)
        return len(known) > 1 if known else not is_address(node.host)

    def record_failure(self, node: Endpoint, address: str) -> None:
        self._failed_at[node][address] = time.monotonic()
