"""Ends sessions in Sojourn, including those whose key a concurrent request has renewed."""

from __future__ import annotations

import contextlib

from django.contrib.auth import SESSION_KEY as USER_FIELD

from .. import _decode as decode
from ..errors import (
    SessionAlreadyRotatedError,
    SessionGoneError,
    SessionRevokedError,
    SessionRotatedError,
    SojournError,
)
from ._records import Record
from ._settings import get_client

LOGOUT = "logout"
REPLACED = "replaced"
# How long after a renewal a request with the old key is assumed to come from a browser that gets the new one.
_OVERLAP_MS = 5_000


def has_record(error: SojournError) -> bool:
    """Returns whether Sojourn has the session or its tombstone, although it rejected the request."""
    return isinstance(error, SessionRevokedError | SessionRotatedError) or "id_taken_until_ms" in error.metadata


def was_ended_by_request(error: SessionGoneError) -> bool:
    return isinstance(error, SessionRotatedError) or error.metadata.get("revoke_reason") in (REPLACED, LOGOUT)


def was_replaced(error: SojournError) -> bool:
    """Returns whether another request has given the session a new key."""
    is_rotated = isinstance(error, SessionRotatedError | SessionAlreadyRotatedError)
    return is_rotated or error.metadata.get("revoke_reason") == REPLACED


def was_just_renewed(error: SessionGoneError) -> bool:
    times = error.metadata
    if not times.keys() >= {"rotated_at_ms", "answered_at_ms"}:
        return False
    return int(times["answered_at_ms"]) - int(times["rotated_at_ms"]) < _OVERLAP_MS


def revoked_error(reason: str) -> SessionRevokedError:
    return SessionRevokedError("the session was revoked", reason="SESSION_REVOKED", metadata={"revoke_reason": reason})


def revoke(session_id: str, reason: str) -> bool:
    """Returns false if the session lives on, because another request has renewed its key."""
    try:
        get_client().revoke(session_id, reason=reason)
    except SessionGoneError as error:
        return not isinstance(error, SessionRotatedError)
    return True


def end(session_id: str, loaded: Record | None, reason: str) -> None:
    if not revoke(session_id, reason):
        end_renewed(session_id, loaded, reason)


def end_renewed(session_id: str, loaded: Record | None, reason: str) -> None:
    """Ends a session whose ID has been replaced, and which `revoke` therefore rejects."""
    client = get_client()
    with contextlib.suppress(SessionGoneError):
        if loaded and loaded.auth and loaded.auth["principal"]:
            client.end_session(loaded.auth["principal"], decode.opaque(loaded.feed_key), reason=reason)
        else:
            # The rotation succeeds only at a replica that has not received the renewal.
            rotated = client.rotate(session_id, grace=0, end_if_replaced=True, causal_token="")
            client.revoke(rotated.id, reason=reason)


def retire(old: Record, successor: Record) -> None:
    """Revokes a replaced session. If a logout came first, revokes the successor and raises `SessionGoneError`."""
    client = get_client()
    try:
        if old.user is not None:
            # This read follows the creation of the successor, so a global logout cannot slip between the two.
            client.get(old.id, causal_token="", attributes=[USER_FIELD])
        # An anonymous session may be replaced twice, as when a login form is submitted twice.
        if client.revoke(old.id, reason=REPLACED).reason != REPLACED:
            raise revoked_error(LOGOUT)
    except SessionRotatedError:
        end_renewed(old.id, old, REPLACED)
    except SessionGoneError:
        client.revoke(successor.id)
        raise
