"""The engine's requests to nodes. Those that every page needs skip the client's models, to save CPU time."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from .. import _encode as encode
from .._call import Call, CallOptions, Effect, Scope, idempotency_key
from .._encode import Message
from .._sessions import SERVICE
from ..errors import InvalidRequestError, NotYetError
from ._settings import get_client, get_options

_CONFIRMATION_SECONDS_MIN = 2.0
_ALL_REPLICAS_SECONDS_MIN = 0.5


def confirmation_timeout() -> float:
    """How long a response may wait for all replicas, which takes several round trips between regions."""
    return max(_CONFIRMATION_SECONDS_MIN, get_options().causal_wait)


def scope() -> Scope:
    return get_client()._scope


def get(session_id: str, token: str, timeout: float | None = None) -> Message:
    message = {"options": {"causalToken": encode.opaque(token)}}
    return _send("Get", session_id, message, {"timeout": timeout}, Effect.READ)


def get_from_all_replicas(session_id: str) -> Message:
    message = {"options": {"consistency": "CONSISTENCY_ALL"}}
    timeout = max(_ALL_REPLICAS_SECONDS_MIN, get_options().causal_wait)
    return _send("Get", session_id, message, {"timeout": timeout}, Effect.READ)


def update(session_id: str, token: str, message: Message) -> Message:
    options = {"causalToken": encode.opaque(token), "idempotencyKey": idempotency_key(None)}
    try:
        return _send("Update", session_id, {**message, "options": options}, {}, Effect.IDEMPOTENT_WRITE)
    except NotYetError:
        if not token:
            raise
    # After a failover, the writes that this request read may be unreachable.
    return update(session_id, "", message)


def issue_id(call: Call[Any]) -> Message:
    """Sends a `Create` or a `Rotate`. Omits the short ID or the login proof if the node is too old for it."""
    raw: Call[Message] = replace(call, convert=dict)
    try:
        return get_client()._run(raw)
    except InvalidRequestError as error:
        if not is_unknown_field(error) or "sameLogin" in call.message:
            raise
    return get_client()._run(replace(raw, message={**raw.message, "shortId": None, "loginProof": None}))


def is_unknown_field(error: InvalidRequestError) -> bool:
    """Returns whether the node is too old for a field. Not every release names it."""
    return "unknown field" in str(error)


def _send(method: str, session_id: str, fields: Message, options: CallOptions, effect: Effect) -> Message:
    client = get_client()
    message = {"namespace": client.namespace, "sessionId": session_id, **fields}
    wait = get_options().causal_wait
    return client._run(Call(f"{SERVICE}/{method}", message, dict, options, effect, session_id, not_yet_wait=wait))
