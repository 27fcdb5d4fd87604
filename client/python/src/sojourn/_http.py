"""The HTTP details that the sync and async clients share."""

from __future__ import annotations

import contextlib
import time
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from typing import Generic, Protocol, TypeVar

from ._config import Endpoint
from ._steps import Attempt, Failure, FailureKind, Outcome
from .errors import InvalidResponseError

IDLE_CONNECTIONS_MAX = 32
# Shorter than the 30 seconds after which a node closes an idle connection.
KEEPALIVE_SECONDS = 20.0
# A batch of 256 sessions of the default maximum size, in JSON.
RESPONSE_BYTES_MAX = 128 * 1024 * 1024

MISDELIVERED = Failure(FailureKind.MISDELIVERED, "check the proxies in front of the node")
NO_ADDRESS = Failure(FailureKind.NOT_SENT, "the host name has no address")


def is_misdelivered(attempt: Attempt, echoed_ids: Iterable[str]) -> bool:
    """Older nodes and a proxy's own errors echo no ID. Behind a proxy, they can share a connection with newer nodes."""
    return any(echoed.strip() != attempt.request_id for echoed in echoed_ids)


def not_sent(error: Exception) -> Failure:
    return Failure(FailureKind.NOT_SENT, str(error) or type(error).__name__)


def discredits_address(outcome: Outcome) -> bool:
    """Whether the other connections to the same address would probably fail in the same way."""
    return isinstance(outcome, Failure) and outcome.kind in (FailureKind.TIMED_OUT, FailureKind.MISDELIVERED)


def time_left(deadline: float) -> float:
    # A timeout of 0 would put the socket in non-blocking mode.
    return max(deadline - time.monotonic(), 0.001)


def append_chunk(body: bytearray, chunk: bytes, attempt: Attempt) -> None:
    if body and time.monotonic() > attempt.deadline:
        raise TimeoutError
    body += chunk
    if len(body) > RESPONSE_BYTES_MAX:
        raise InvalidResponseError(f"the response exceeds {RESPONSE_BYTES_MAX} bytes")


class _Reusable(Protocol):
    def is_available(self) -> bool: ...
    def has_expired(self) -> bool: ...


Connection = TypeVar("Connection", bound=_Reusable)


class IdleConnections(Generic[Connection]):
    """Keep-alive connections by node.

    Unlike httpcore's pool, it lets a retry demand a new connection. It needs no lock, because deque operations are
    atomic and a request has exclusive use of the connection that it takes.
    """

    def __init__(self) -> None:
        self._by_node: defaultdict[Endpoint, deque[Connection]] = defaultdict(deque)

    def take(self, attempt: Attempt) -> tuple[Connection | None, list[Connection]]:
        """Returns a usable connection, if there is one, and the expired ones that the caller must close."""
        expired: list[Connection] = []
        with contextlib.suppress(IndexError):
            while not attempt.needs_new_connection:
                connection = self._by_node[attempt.node].pop()
                if not connection.has_expired():
                    return connection, expired
                expired.append(connection)
        return None, expired

    def offer(self, node: Endpoint, connection: Connection) -> bool:
        """Keeps a connection for reuse. Returns false if the caller must close it."""
        idle = self._by_node[node]
        is_kept = connection.is_available() and len(idle) < IDLE_CONNECTIONS_MAX
        if is_kept:
            idle.append(connection)
        return is_kept

    def drain(self, node: Endpoint | None = None) -> Iterator[Connection]:
        """Removes the connections to one node, or to all."""
        for idle in self._by_node.copy().values() if node is None else [self._by_node[node]]:
            with contextlib.suppress(IndexError):
                while True:
                    yield idle.pop()
