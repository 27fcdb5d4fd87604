"""What the retry logic asks a client to do, and what the client reports back."""

from __future__ import annotations

import enum
import time
from collections.abc import Generator
from dataclasses import dataclass, field
from typing import TypeAlias, TypeVar

from ._config import Endpoint

T = TypeVar("T")

REQUEST_ID_HEADER = "sojourn-request-id"


@dataclass(slots=True)
class Attempt:
    """Send one HTTP request. The deadlines are values of `time.monotonic`."""

    node: Endpoint
    http_method: str
    path: str
    request_id: str
    headers: dict[str, str] = field(repr=False)
    body: bytes = field(repr=False)
    connect_deadline: float
    deadline: float
    needs_new_connection: bool
    required_address: str | None = None


@dataclass(frozen=True)
class Pause:
    seconds: float


@dataclass(slots=True)
class Reply:
    status: int
    body: bytes = field(repr=False)
    routes_epoch: int | None


class FailureKind(enum.Enum):
    NOT_SENT = "cannot connect"
    CONNECTION_LOST = "the connection was lost"
    TIMED_OUT = "no response in time"
    MISDELIVERED = "the response belongs to another request"


@dataclass(frozen=True)
class Failure:
    kind: FailureKind
    detail: str
    # The IP address that may have received the request.
    address: str | None = None
    is_certificate_rejected: bool = False


def time_left(deadline: float) -> float:
    # A timeout of 0 would put a socket in non-blocking mode, and turn aiohttp's timeout off.
    return max(deadline - time.monotonic(), 0.001)


Outcome: TypeAlias = Reply | Failure
Steps: TypeAlias = Generator[Attempt | Pause, Outcome | None, T]
