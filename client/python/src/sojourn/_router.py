"""Chooses the replicas that a request tries before the configured URLs, and keeps that choice current."""

from __future__ import annotations

import contextlib
import random
import sys
import threading
import time
from collections.abc import Sequence
from typing import Any

from . import _discovery as discovery
from ._call import Call
from ._config import Endpoint
from ._exchange import Network
from ._routes import Route, RouteTable, partition, token_partition
from ._urllib3 import BlockingTransport
from .errors import InvalidResponseError

# A short script gains nothing from routes, and a server that warms up must have no thread when it forks.
RESPONSES_BEFORE_DISCOVERY = 20
REFRESH_SECONDS = 10.0
_UPDATE_INTERVAL_SECONDS = 1.0
# More silent replicas than this would leave the configured URLs too little of the deadline.
_REPLICAS_MAX = 2


class Router:
    """One process's routes. Responses start its background thread, so an idle client sends nothing.

    Only that thread replaces the table. A race over a route's state causes at most one more check or failed attempt.
    """

    def __init__(self, network: Network, configured: Sequence[Endpoint], api_key: str) -> None:
        self._network = network
        self._configured = configured
        self._api_key = api_key
        self._table = RouteTable()
        self._random = random.Random()
        self._announcements = 0
        self._is_outdated = False
        self._has_fetch_failed = False
        self._refresh_at = 0.0
        self._update_at = 0.0
        self._updating = threading.Lock()

    def replicas(self, call: Call[Any]) -> list[Endpoint]:
        table = self._table
        if not table.partitions or call.is_pinned:
            return []
        if (index := _partition_of(call, len(table.partitions))) is not None:
            return [node for route in table.partitions[index] if (node := route.verified)][:_REPLICAS_MAX]
        if call.method.endswith("/Create"):
            # A node generates an ID that it stores itself.
            nodes = [node for route in table.routes_by_id.values() if (node := route.verified)]
            return [self._random.choice(nodes)] if nodes else []
        return []

    def record_success(self, node: Endpoint) -> None:
        if route := self._table.routes_by_id.get(node.node_id):
            route.record_success()

    def record_failure(self, node: Endpoint) -> None:
        route = self._table.routes_by_id.get(node.node_id)
        # Concurrent requests fail together, and count once.
        if route and route.verified:
            route.suspend()

    def observe(self, epoch: int | None) -> None:
        """Notes the epoch in a response, if it has one, and starts an update if one is due."""
        if epoch is not None:
            self._announcements += 1
            self._is_outdated |= epoch > self._table.epoch
        if self._announcements < RESPONSES_BEFORE_DISCOVERY or (now := time.monotonic()) < self._update_at:
            return
        self._update_at = now + _UPDATE_INTERVAL_SECONDS
        is_due = self._needs_fetch() or self._routes_to_check()
        if is_due and not _is_uwsgi_master() and self._updating.acquire(blocking=False):
            try:
                threading.Thread(target=self._update, name="sojourn-routes", daemon=True).start()
            except RuntimeError:
                # The process is exiting, or at its thread limit.
                self._updating.release()

    def _needs_fetch(self) -> bool:
        if time.monotonic() >= self._refresh_at:
            return self._is_outdated or self._table.source is not None
        return self._is_outdated and not self._has_fetch_failed

    def _routes_to_check(self) -> list[Route]:
        return [route for route in self._table.routes_by_id.values() if route.needs_check()]

    def _update(self) -> None:
        try:
            with contextlib.closing(BlockingTransport(self._network)) as transport:
                if self._needs_fetch():
                    self._fetch(transport)
                for route in self._routes_to_check():
                    self._check(transport, route)
        finally:
            self._updating.release()

    def _fetch(self, transport: BlockingTransport) -> None:
        previous = self._table
        with contextlib.suppress(InvalidResponseError):
            self._table = discovery.fetch_routes(transport, self._configured, self._api_key, previous)
        self._is_outdated = False
        self._has_fetch_failed = self._table is previous or self._table.source is None
        self._refresh_at = time.monotonic() + REFRESH_SECONDS

    def _check(self, transport: BlockingTransport, route: Route) -> None:
        assert self._table.source is not None, "a table with routes has a source"
        verified = None
        with contextlib.suppress(InvalidResponseError):
            verified = discovery.verify(transport, route.advertised, self._table.source)
        if verified:
            route.verified = verified
        else:
            route.suspend()


def _partition_of(call: Call[Any], count: int) -> int | None:
    if session_id := call.session_id or call.message.get("adoptedSessionId"):
        return partition(call.message["namespace"], str(session_id), count)
    if access_token := call.message.get("accessToken"):
        return token_partition(str(access_token), count)
    return None


def _is_uwsgi_master() -> bool:
    """It forks without running Python's hooks. A worker would wait forever for a thread that it has not inherited."""
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    return worker_id is not None and worker_id() == 0
