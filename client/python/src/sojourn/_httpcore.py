"""Adapts the async client's attempts to httpcore."""

from __future__ import annotations

from typing import Any

import httpcore

from ._config import Endpoint
from ._http import time_left
from ._steps import Attempt, Failure, FailureKind

TRANSPORT_ERRORS = (httpcore.NetworkError, httpcore.TimeoutException, httpcore.RemoteProtocolError, OSError)


class _Timeouts:
    """httpcore looks up a timeout at the start of each phase. This gives each phase only the time that remains."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt

    def get(self, phase: str, _default: None = None) -> float:
        return time_left(self._attempt.connect_deadline if phase == "connect" else self._attempt.deadline)


def origin(node: Endpoint) -> httpcore.Origin:
    return httpcore.Origin(node.scheme.encode(), node.host.encode(), node.port)


def request(attempt: Attempt) -> dict[str, Any]:
    """Returns the arguments for a connection's `stream` method."""
    node = attempt.node
    return {
        "method": "POST",
        "url": httpcore.URL(scheme=node.scheme, host=node.host, port=node.port, target=f"/{attempt.method}"),
        "headers": attempt.headers,
        "content": attempt.body,
        "extensions": {"timeout": _Timeouts(attempt)},
    }


def failure(error: Exception) -> Failure:
    if isinstance(error, httpcore.ConnectError | httpcore.ConnectTimeout):
        return Failure(FailureKind.NOT_SENT, str(error) or type(error).__name__)
    # The message of a protocol error can quote the response, so report only its type.
    is_timeout = isinstance(error, httpcore.TimeoutException | TimeoutError)
    return Failure(FailureKind.TIMED_OUT if is_timeout else FailureKind.CONNECTION_LOST, type(error).__name__)
