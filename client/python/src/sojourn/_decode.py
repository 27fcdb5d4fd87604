"""Converts the JSON of responses to models and errors."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import Any, TypeVar

from . import errors
from ._encode import Message
from .models import (
    ErasureReceipt,
    Login,
    Policy,
    RawValue,
    Receipt,
    RegionErasure,
    RegionReceipt,
    Session,
    SessionSummary,
)

T = TypeVar("T")

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_ERRORS_BY_REASON: dict[str, type[errors.SojournError]] = {
    "ADOPTED_ID_REFUSED": errors.InvalidRequestError,
    "CONSISTENCY_NOT_REACHED": errors.ConsistencyNotReachedError,
    "LIMIT_EXCEEDED": errors.LimitExceededError,
    "LOGIN_NEEDED": errors.LoginNeededError,
    "MALFORMED_TOKEN": errors.MalformedTokenError,
    "NAMESPACE_FULL": errors.NamespaceFullError,
    "NOT_AS_EXPECTED": errors.NotAsExpectedError,
    "NOT_YET": errors.NotYetError,
    "REVOCATIONS_TOO_STALE": errors.RevocationsTooStaleError,
    "SESSION_ALREADY_ROTATED": errors.SessionAlreadyRotatedError,
    "SESSION_EXISTS": errors.SessionExistsError,
    "SESSION_NOT_FOUND": errors.SessionNotFoundError,
    "SESSION_REVOKED": errors.SessionRevokedError,
    "SESSION_ROTATED": errors.SessionRotatedError,
    "STORE_FAILED": errors.UnavailableError,
    "TOO_MANY_SESSIONS": errors.TooManySessionsError,
}
# For other reasons. `not_found` is deliberately absent: only a known reason may log a user out.
_ERRORS_BY_CODE: dict[str, type[errors.SojournError]] = {
    "deadline_exceeded": errors.DeadlineExceededError,
    "internal": errors.InternalError,
    "invalid_argument": errors.InvalidRequestError,
    "out_of_range": errors.InvalidRequestError,
    "permission_denied": errors.PermissionDeniedError,
    "resource_exhausted": errors.OverloadedError,
    "unauthenticated": errors.AuthenticationError,
    "unavailable": errors.UnavailableError,
    "unimplemented": errors.UnsupportedRequestError,
}
# Errors in a batch have gRPC's numeric codes, which index this list.
_CODES = (
    *("ok", "canceled", "unknown", "invalid_argument", "deadline_exceeded", "not_found", "already_exists"),
    *("permission_denied", "resource_exhausted", "failed_precondition", "aborted", "out_of_range"),
    *("unimplemented", "internal", "unavailable", "data_loss", "unauthenticated"),
)


def response(body: bytes, convert: Callable[[Message], T]) -> T | None:
    """Converts a response body, or returns `None` if it lacks the expected format."""
    try:
        return convert(json.loads(body.decode()))
    except (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError):
        return None


def error(message: Message) -> errors.SojournError:
    code = _CODES[message["code"]] if isinstance(message["code"], int) else message["code"]
    reason = message["reason"]
    error_type = _ERRORS_BY_REASON.get(reason) or _ERRORS_BY_CODE.get(code, errors.SojournError)
    result = error_type(
        f"{reason}: {message['message']}",
        reason=reason,
        code=code,
        metadata=message.get("metadata"),
        retry_after=int(message.get("retryAfterMs", 0)) / 1000,
    )
    if isinstance(result, errors.ConsistencyNotReachedError):
        result.session_id = result.metadata.pop("session_id", None)
        result.causal_token = result.metadata.pop("causal_token", "")
    return result


def opaque(text: str) -> str:
    """Converts a token or reference from base64 to unpadded base64url, which fits in cookies and URLs."""
    return text.replace("+", "-").replace("/", "_").rstrip("=")


def duration(milliseconds: str) -> timedelta:
    return timedelta(milliseconds=int(milliseconds))


def timestamp(milliseconds: str) -> datetime:
    return _EPOCH + duration(milliseconds)


def _optional_timestamp(milliseconds: str) -> datetime | None:
    return timestamp(milliseconds) if int(milliseconds) else None


def _optional(message: Message, name: str, convert: Callable[[Any], T]) -> T | None:
    return convert(message[name]) if name in message else None


def _value(raw: RawValue) -> Any:
    if raw.kind == "json":
        return json.loads(raw.content)
    return base64.b64decode(raw.content) if raw.kind == "data" else raw.content


def login(auth: Message) -> Login:
    return Login(
        principal=auth["principal"],
        level=auth["level"],
        methods=tuple(auth["methods"]),
        roles=tuple(auth["roles"]),
        authenticated_at=timestamp(auth["authTimeMs"]),
        csrf_secret=base64.b64decode(auth["csrfSecret"]),
    )


def session(message: Message, session_id: str) -> Session:
    """Converts a response that has a `session` field."""
    state = message["session"]
    raw = {name: RawValue(*next(iter(value.items()))) for name, value in sorted(state["attributes"].items())}
    return Session(
        id=session_id,
        namespace=state["namespace"],
        attributes={name: _value(value) for name, value in raw.items()},
        raw_attributes=raw,
        counters={name: int(count) for name, count in state["counters"].items()},
        sets={name: frozenset(map(base64.b64decode, item["members"])) for name, item in state["sets"].items()},
        login=_optional(state, "auth", login),
        created_at=timestamp(state["createdAtMs"]),
        last_seen_at=timestamp(state["lastSeenMs"]),
        expires_at=timestamp(state["expiresAtMs"]),
        absolute_deadline=timestamp(state["absoluteDeadlineMs"]),
        rotated_at=_optional_timestamp(state["rotatedAtMs"]),
        idle_timeout=duration(state["idleTimeoutMs"]),
        feed_key=base64.b64decode(state["feedKey"]),
        causal_token=opaque(message["causalToken"]),
        id_replaced=message.get("idReplaced", False),
        revocation_lag={
            lag["region"]: _optional(lag, "stalenessMs", duration) for lag in message.get("revocationsStaleness", ())
        },
    )


def receipt(message: Message) -> Receipt:
    """Converts a response that has a `receipt` field."""
    regions = {
        region["region"]: RegionReceipt(region["applied"], region["replicasApplied"], region["replicas"])
        for region in message["receipt"]["regions"]
    }
    return Receipt(regions, opaque(message["receipt"]["token"]), message.get("sessionsEnded"))


def _erasure_stage(name: str) -> Any:
    return name.removeprefix("ERASURE_STAGE_").lower()


def erasure_receipt(message: Message) -> ErasureReceipt:
    progress = message["receipt"]
    regions = {
        region["region"]: RegionErasure(_erasure_stage(region["stage"]), region["nodes"], tuple(region["waitingFor"]))
        for region in progress["regions"]
    }
    return ErasureReceipt(
        stage=_erasure_stage(progress["stage"]),
        regions=regions,
        erased_at=timestamp(progress["erasedAtMs"]),
        token=progress["token"],
        sessions_ended=message.get("sessionsEnded"),
    )


def summary(message: Message) -> SessionSummary:
    return SessionSummary(
        ref=opaque(message["sessionRef"]),
        login_at=timestamp(message["loginAtMs"]),
        created_at=_optional_timestamp(message["createdAtMs"]),
        last_seen_at=_optional_timestamp(message["lastSeenMs"]),
        absolute_deadline=timestamp(message["absoluteDeadlineMs"]),
        region=message["region"],
        device=message["device"],
        level=message["level"],
    )


def _enum(name: str) -> Any:
    return name.partition("_")[2].lower()


def policy(message: Message) -> Policy:
    """Converts a message that has a `policy` field."""
    settings = message["policy"]
    return Policy(
        idle_timeout=_optional(settings, "idleTimeoutMs", duration),
        absolute_timeout=_optional(settings, "absoluteTimeoutMs", duration),
        attributes_max=_optional(settings, "attributesMax", int),
        value_bytes_max=_optional(settings, "valueBytesMax", int),
        session_bytes_max=_optional(settings, "sessionBytesMax", int),
        sessions_max=_optional(settings, "sessionsMax", int),
        refuse_beyond_sessions_max=settings.get("refuseBeyondSessionsMax"),
        adopted_ids_allowed=settings.get("adoptedIdsAllowed"),
        tighten_at_once=settings.get("tightenAtOnce"),
        write_consistency=_optional(settings, "writeConsistency", _enum),
        read_consistency=_optional(settings, "readConsistency", _enum),
        durability=_optional(settings, "durability", _enum),
        token_claims=_optional(message, "tokenClaims", lambda claims: tuple(claims["attributes"])),
        version=int(settings["version"]),
    )
