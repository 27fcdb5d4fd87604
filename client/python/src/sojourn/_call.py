"""Describes a request independently of how it is sent."""

from __future__ import annotations

import enum
import os
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Generic, TypedDict, TypeVar

from . import _encode as encode
from ._causal import CausalTokens
from ._encode import Message
from .errors import InvalidRequestError
from .models import Consistency, Durability, Duration

T = TypeVar("T")

_TRACEPARENT = re.compile("[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}")
# Its length is a multiple of 3, so it is also a prefix in base64.
_PINNED_KEY_PREFIX = encode.data(b"sojourn-pinned:")


class CallOptions(TypedDict, total=False):
    """The options of every request."""

    timeout: Duration | None
    traceparent: str | None


class CausalOptions(CallOptions, total=False):
    """A `causal_token` of `None` selects the remembered token, and an empty one sends no token."""

    causal_token: str | None


class ReadOptions(CausalOptions, total=False):
    consistency: Consistency | None
    attributes: list[str] | tuple[str, ...]
    login_level_min: int
    login_age_max: Duration | None
    revocation_lag_max: Duration | None
    report_revocation_lag: bool


class WriteOptions(CausalOptions, total=False):
    consistency: Consistency | None
    durability: Durability | None
    idempotency_key: bytes | None


class Effect(enum.Enum):
    """What a request changes, which determines where it may be retried."""

    READ = enum.auto()
    IDEMPOTENT_WRITE = enum.auto()
    NON_IDEMPOTENT_WRITE = enum.auto()
    UNREPEATABLE_WRITE = enum.auto()
    """Not even the same node would recognize a second attempt."""


@dataclass
class Call(Generic[T]):
    method: str
    message: Message = field(repr=False)
    convert: Callable[[Message], T]
    options: CallOptions = field(repr=False)
    effect: Effect = Effect.READ
    session_id: str = field(default="", repr=False)
    generates_id: bool = False
    """Whether each attempt creates another session."""
    not_yet_wait: float | None = None
    """For a caller with a fallback: after `NOT_YET`, the remaining nodes get one attempt within so many seconds."""

    @property
    def causal_token(self) -> str:
        """The token that the request carries, in base64."""
        return str(self.message.get("options", self.message).get("causalToken", ""))

    @property
    def is_pinned(self) -> bool:
        """Whether the caller's idempotency key is one that nodes do not share."""
        return str(self.message.get("options", self.message).get("idempotencyKey")).startswith(_PINNED_KEY_PREFIX)

    @property
    def waits_for_regions(self) -> bool:
        return self.message.get("wait") is not None or self._level in ("CONSISTENCY_EACH_QUORUM", "CONSISTENCY_ALL")

    @property
    def may_resend_for_quorum(self) -> bool:
        """Without a level, the namespace's policy may require a quorum."""
        return self._level == "CONSISTENCY_LOCAL_QUORUM" or not (self._level or self.generates_id)

    @property
    def _level(self) -> str:
        return str(self.message.get("options", {}).get("consistency") or "")


def checked(options: CallOptions, allowed: type) -> CallOptions:
    """Rejects unknown options, so that a misspelled requirement is never ignored."""
    if unknown := options.keys() - allowed.__annotations__.keys():
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}")
    traceparent = options.get("traceparent")
    if traceparent is not None and not _TRACEPARENT.fullmatch(traceparent):
        raise InvalidRequestError("`traceparent` must be a W3C trace context")
    return options


def idempotency_key(key: bytes | None) -> str:
    return encode.data(key or os.urandom(16))


@dataclass(frozen=True)
class Scope:
    """The state of a client that requests are built from."""

    namespace: str
    tokens: CausalTokens

    def causal_token(self, options: CausalOptions, session_id: str) -> str:
        explicit = options.get("causal_token")
        return encode.opaque(self.tokens.get(session_id) if explicit is None else explicit)

    def read_options(self, options: ReadOptions, session_id: str = "") -> Message:
        return {
            "consistency": encode.enum("CONSISTENCY", options.get("consistency")),
            "causalToken": self.causal_token(options, session_id),
            "attributes": encode.items(options.get("attributes", ())),
            "loginLevelMin": options.get("login_level_min"),
            "loginAgeMsMax": encode.milliseconds(options.get("login_age_max")),
            "revocationsStalenessMsMax": encode.milliseconds(options.get("revocation_lag_max")),
            "reportRevocationsStaleness": options.get("report_revocation_lag"),
        }

    def write_options(self, options: WriteOptions, session_id: str = "") -> Message:
        return {
            "consistency": encode.enum("CONSISTENCY", options.get("consistency")),
            "durability": encode.enum("DURABILITY", options.get("durability")),
            "idempotencyKey": idempotency_key(options.get("idempotency_key")),
            "causalToken": self.causal_token(options, session_id),
        }

    def write(
        self,
        method: str,
        fields: Message,
        convert: Callable[[Message], T],
        options: WriteOptions,
        *,
        is_idempotent: bool = True,
        session_id: str = "",
    ) -> Call[T]:
        """Builds a write. Pass `session_id` to address a session, and to send its remembered causal token."""
        message = {
            "namespace": self.namespace,
            "sessionId": session_id or None,
            "options": self.write_options(options, session_id),
            **fields,
        }
        effect = Effect.IDEMPOTENT_WRITE if is_idempotent else Effect.NON_IDEMPOTENT_WRITE
        return Call(method, message, convert, checked(options, WriteOptions), effect, session_id)
