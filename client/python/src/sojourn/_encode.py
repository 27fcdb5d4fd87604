"""Converts Python values to the JSON mapping of the protos. Fields that are `None` are dropped before sending."""

from __future__ import annotations

import base64
import json
import math
import re
import time
from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import Any, TypeAlias

from .errors import InvalidRequestError, MalformedTokenError
from .models import Duration, Login, Policy, RawValue, Wait

Message: TypeAlias = dict[str, Any]
Members: TypeAlias = Mapping[str, Iterable[str | bytes]]

_BASE64URL = re.compile(r"[\w-]*", re.ASCII)
_SURROGATE = re.compile("[\ud800-\udfff]")
# `json.dumps` would build an encoder for each call with such options.
_message_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode
_value_json = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode


def request_body(message: Message) -> bytes:
    return _message_json(_without_absent_fields(message)).encode()


def _without_absent_fields(message: Message) -> Message:
    return {
        name: _without_absent_fields(item) if isinstance(item, dict) else item
        for name, item in message.items()
        if item is not None
    }


def data(content: str | bytes) -> str:
    return base64.b64encode(content.encode() if isinstance(content, str) else content).decode()


def opaque(text: str) -> str:
    """Converts a token or reference from unpadded base64url to base64."""
    if not _BASE64URL.fullmatch(text) or len(text) % 4 == 1:
        raise MalformedTokenError("expected a token or reference from an earlier response", reason="MALFORMED_TOKEN")
    return data(base64.urlsafe_b64decode(text + "=="))


def seconds(duration: Duration) -> float:
    result = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not 0 <= result < math.inf:
        raise InvalidRequestError("a duration must be finite and not negative")
    return result


def milliseconds(duration: Duration | None) -> int | None:
    # Rounds up, because 0 selects the node's default.
    return None if duration is None else math.ceil(round(seconds(duration) * 1000, 6))


def enum(prefix: str, name: str | None) -> str | None:
    return None if name is None else f"{prefix}_{name.upper()}"


def items(collection: Iterable[Any]) -> list[Any]:
    if isinstance(collection, str | bytes):
        raise InvalidRequestError("expected a list, not a single string")
    return list(collection)


def value(content: Any) -> Message:
    if isinstance(content, RawValue):
        return {content.kind: content.content}
    if isinstance(content, (bytes, bytearray)):
        return {"data": data(bytes(content))}
    try:
        text = _value_json(content)
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidRequestError("an attribute must be bytes, or a value that JSON can represent") from error
    # UTF-8 cannot encode unpaired surrogates, but JSON can escape them.
    return {"json": text if text.isascii() else _SURROGATE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)}


def changes(
    attributes: Mapping[str, Any] | None,
    *,
    remove: Iterable[str] = (),
    increment: Mapping[str, int] | None,
    add_members: Members | None,
    remove_members: Members | None = None,
    login: Login | str | None,
    device: str,
) -> Message:
    set_changes: dict[str, Message] = {}
    for action, sets in (("add", add_members), ("remove", remove_members)):
        for name, members in (sets or {}).items():
            set_changes.setdefault(name, {"name": name})[action] = [data(member) for member in items(members)]
    return {
        "setAttributes": {name: value(content) for name, content in (attributes or {}).items()},
        "removeAttributes": items(remove),
        "addCounters": {name: str(amount) for name, amount in (increment or {}).items()},
        "changeSets": list(set_changes.values()),
        "setAuth": None if login is None else _auth(Login(login) if isinstance(login, str) else login),
        "device": device,
    }


def _auth(login: Login) -> Message:
    return {
        "principal": login.principal,
        "level": login.level,
        "methods": items(login.methods),
        "roles": items(login.roles),
        "authTimeMs": round((login.authenticated_at.timestamp() if login.authenticated_at else time.time()) * 1000),
        "csrfSecret": data(login.csrf_secret),
    }


def wait(regions: Wait | None) -> Message | None:
    if regions is None:
        return None
    return {"all": True} if regions == "all" else {"regions": items(regions)}


def policy(settings: Policy) -> Message:
    return {
        "idleTimeoutMs": milliseconds(settings.idle_timeout),
        "absoluteTimeoutMs": milliseconds(settings.absolute_timeout),
        "attributesMax": settings.attributes_max,
        "valueBytesMax": settings.value_bytes_max,
        "sessionBytesMax": settings.session_bytes_max,
        "sessionsMax": settings.sessions_max,
        "refuseBeyondSessionsMax": settings.refuse_beyond_sessions_max,
        "adoptedIdsAllowed": settings.adopted_ids_allowed,
        "tightenAtOnce": settings.tighten_at_once,
        "writeConsistency": enum("CONSISTENCY", settings.write_consistency),
        "readConsistency": enum("CONSISTENCY", settings.read_consistency),
        "durability": enum("DURABILITY", settings.durability),
    }
