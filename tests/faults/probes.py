"""Follows a node's readiness, as a load balancer does."""

import time
from collections.abc import Callable

from tests.support.node import Node
from tests.support.web import fetch

PROBE_TIMEOUT_S = 1


class Probe:
    def __init__(self, node: Node, log: Callable[[str], None]) -> None:
        self.node = node
        self.log = log
        # The start of the latest request with each result.
        self.last_ready_at = time.monotonic()
        self.last_unready_at = 0.0

    @property
    def is_ready(self) -> bool:
        return self.last_ready_at > self.last_unready_at

    def poll(self) -> None:
        start = time.monotonic()
        try:
            response = fetch(self.node.operations_port, "/readyz", timeout=PROBE_TIMEOUT_S)
            is_ready = response.status == 200
            reason = response.body.decode().strip()
        except OSError as error:
            is_ready = False
            reason = type(error).__name__
        if is_ready != self.is_ready:
            self.log(f"{self.node.name} /readyz: {reason}")
        if is_ready:
            self.last_ready_at = start
        else:
            self.last_unready_at = start
