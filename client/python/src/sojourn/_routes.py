"""The nodes that a cluster has named, and the partitions that they store. This module performs no I/O."""

from __future__ import annotations

import base64
import time
from collections.abc import Sequence
from dataclasses import dataclass, field

from blake3 import blake3

from . import _config as config
from . import _decode as decode
from ._config import Endpoint
from ._encode import Message
from .errors import ConfigurationError

_PARTITION_KDF_CONTEXT = "sojourn 2026-11 session locator v1"
_CHECK_DELAY_SECONDS_MIN = 1.0
_CHECK_DELAY_SECONDS_MAX = 60.0


def partition(namespace: str, session_id: str, count: int) -> int:
    """A rotation appends a tilde and a secret to the ID, and does not move the session."""
    key = f"{namespace}\0{session_id.partition('~')[0]}".encode(errors="replace")
    prefix = blake3(key, derive_key_context=_PARTITION_KDF_CONTEXT).digest(2)
    return _partition_of_key(prefix, count)


def token_partition(access_token: str, count: int) -> int | None:
    """The claim `sid` is the session's key. It needs no verification here, because any node can serve the request."""
    try:
        claims = base64.urlsafe_b64decode(access_token.split(".")[1] + "==")
    except (ValueError, IndexError):
        return None
    return decode.response(claims, lambda message: _partition_of_key(bytes.fromhex(message["sid"]), count))


def _partition_of_key(key: bytes, count: int) -> int:
    return int.from_bytes(key[:2], "big") * count >> 16


@dataclass
class Route:
    """One node. Only a background check makes it usable, so that no request waits for an unreachable one."""

    advertised: Endpoint
    verified: Endpoint | None = None
    check_at: float = 0.0
    _check_delay: float = _CHECK_DELAY_SECONDS_MIN

    def needs_check(self) -> bool:
        return self.verified is None and time.monotonic() >= self.check_at

    def suspend(self) -> None:
        self.verified = None
        self.check_at = time.monotonic() + self._check_delay
        self._check_delay = min(self._check_delay * 2, _CHECK_DELAY_SECONDS_MAX)

    def record_success(self) -> None:
        """A passed check does not count, because a node can pass it and still fail requests."""
        self._check_delay = _CHECK_DELAY_SECONDS_MIN


@dataclass(frozen=True)
class RouteTable:
    source: Endpoint | None = None
    """The configured URL that named the nodes."""
    epoch: int = -1
    routes_by_id: dict[str, Route] = field(default_factory=dict)
    partitions: Sequence[Sequence[Route]] = ()

    def updated(self, source: Endpoint, message: Message) -> RouteTable:
        """Decodes a response to `GET /routes`. Nodes with the same ID and URL keep their state."""
        routes = [self._route(source, node) for node in message["nodes"]]
        partitions = [[route for index in indexes if (route := routes[index])] for indexes in message["partitions"]]
        routes_by_id = {route.advertised.node_id: route for route in routes if route}
        return RouteTable(source, int(message["epoch"]), routes_by_id, partitions)

    def _route(self, source: Endpoint, node: Message) -> Route | None:
        try:
            advertised = config.endpoint(node["url"])._replace(node_id=node["id"])
        except ConfigurationError:
            return None
        # A remote cluster's loopback addresses mean nothing here.
        is_foreign_loopback = config.is_loopback(advertised.host) and not config.is_loopback(source.host)
        if advertised.scheme != source.scheme or is_foreign_loopback or not config.is_header_value(node["id"]):
            return None
        known = self.routes_by_id.get(advertised.node_id)
        return known if known and known.advertised == advertised else Route(advertised)
