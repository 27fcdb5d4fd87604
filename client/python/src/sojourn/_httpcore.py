"""Adapts the async client's attempts to httpcore."""

from __future__ import annotations

import ssl
from typing import Any

import httpcore

from . import _http
from ._steps import REQUEST_ID_HEADER, Attempt, Failure, FailureKind, Outcome, Reply

_TRANSPORT_ERRORS = (httpcore.NetworkError, httpcore.TimeoutException, httpcore.RemoteProtocolError, OSError)


class _Timeouts:
    """httpcore looks up a timeout at the start of each phase. This gives each phase only the time that remains."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt

    def get(self, phase: str, _default: None = None) -> float:
        return _http.time_left(self._attempt.connect_deadline if phase == "connect" else self._attempt.deadline)


class AsyncConnection(httpcore.AsyncHTTPConnection):
    """A keep-alive connection to one address of a node. Its first exchange connects."""

    def __init__(self, address: str, attempt: Attempt, tls: ssl.SSLContext | None) -> None:
        origin = httpcore.Origin(attempt.node.scheme.encode(), address.encode(), attempt.node.port)
        super().__init__(origin, tls, _http.KEEPALIVE_SECONDS)
        self.address = address

    async def exchange(self, attempt: Attempt) -> Outcome:
        body = bytearray()
        try:
            async with self.stream(**_request(self.address, attempt)) as response:
                if _http.is_misdelivered(attempt, _echoed_ids(response)):
                    # httpcore closes a connection whose response was not read.
                    return _http.MISDELIVERED
                async for chunk in response.aiter_stream():
                    _http.append_chunk(body, chunk, attempt)
        except _TRANSPORT_ERRORS as error:
            return _failure(error, self.address)
        return Reply(response.status, bytes(body))


def _request(address: str, attempt: Attempt) -> dict[str, Any]:
    node = attempt.node
    return {
        "method": attempt.http_method,
        "url": httpcore.URL(scheme=node.scheme, host=address, port=node.port, target=attempt.path),
        "headers": attempt.headers,
        "content": attempt.body,
        # The certificate is verified against this name too.
        "extensions": {"timeout": _Timeouts(attempt), "sni_hostname": node.host},
    }


def _echoed_ids(response: httpcore.Response) -> list[str]:
    return [value.decode("latin-1") for name, value in response.headers if name.lower().decode() == REQUEST_ID_HEADER]


def _failure(error: Exception, address: str) -> Failure:
    if isinstance(error, httpcore.ConnectError | httpcore.ConnectTimeout):
        return _http.not_sent(error)
    # The message of a protocol error can quote the response, so report only its type.
    is_timeout = isinstance(error, httpcore.TimeoutException | TimeoutError)
    return Failure(FailureKind.TIMED_OUT if is_timeout else FailureKind.CONNECTION_LOST, type(error).__name__, address)
