"""The rules for responses that the sync and async transports share."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ._steps import Attempt, Failure, FailureKind, Reply
from .errors import InvalidResponseError

# Shorter than the 30 seconds after which a node closes an idle connection.
KEEPALIVE_SECONDS = 20.0
# A batch of 256 sessions of the default maximum size, in JSON.
RESPONSE_BYTES_MAX = 128 * 1024 * 1024

MISDELIVERED = Failure(FailureKind.MISDELIVERED, "check the proxies in front of the node")

_EPOCH_DIGITS_MAX = 20


def is_misdelivered(attempt: Attempt, echoed_ids: Iterable[str]) -> bool:
    """Older nodes and a proxy's own errors echo no ID. Behind a proxy, they can share a connection with newer nodes."""
    return any(echoed.strip() != attempt.request_id for echoed in echoed_ids)


def append_chunk(body: bytearray, chunk: bytes) -> None:
    body += chunk
    if len(body) > RESPONSE_BYTES_MAX:
        raise InvalidResponseError(f"the response exceeds {RESPONSE_BYTES_MAX} bytes")


def reply(status: int, headers: Mapping[str, str], body: bytearray) -> Reply:
    epoch = headers.get("sojourn-routes", "")
    return Reply(status, bytes(body), int(epoch) if epoch.isdecimal() and len(epoch) <= _EPOCH_DIGITS_MAX else None)
