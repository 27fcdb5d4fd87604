"""Chooses the order in which a new connection tries the IP addresses of a host name."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable

from ._config import Endpoint
from ._resolver import is_address
from ._steps import Attempt

_NEVER = -math.inf


class Addresses:
    """Keeps the resolver's order, but puts failed addresses last. A race between threads only forgets a failure."""

    def __init__(self) -> None:
        self._failed_at: dict[Endpoint, dict[str, float]] = {}

    def in_order(self, attempt: Attempt, resolved: Iterable[str]) -> list[str]:
        failed_at = {address: self.failed_at(attempt.node, address) for address in resolved}
        self._failed_at[attempt.node] = failed_at
        required = attempt.required_address
        return [required] if required else sorted(failed_at.copy(), key=failed_at.__getitem__)

    def may_have_several(self, node: Endpoint) -> bool:
        known = self._failed_at.get(node)
        return len(known) > 1 if known else not is_address(node.host)

    def failed_at(self, node: Endpoint, address: str) -> float:
        return self._failed_at.get(node, {}).get(address, _NEVER)

    def record_failure(self, node: Endpoint, address: str) -> None:
        self._failed_at.setdefault(node, {})[address] = time.monotonic()
