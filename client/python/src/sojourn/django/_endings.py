"""Ends sessions in Sojourn, including those whose key a concurrent request has renewed."""

from __future__ import annotations

import contextlib
import time

from django.contrib.auth import SESSION_KEY as USER_FIELD

from ..errors import (
    SessionAlreadyRotatedError,
    SessionGoneError,
    SessionRevokedError,
    SessionRotatedError,
    SojournError,
)
from . import _requests
from ._records import Record
from ._settings import get_client

LOGOUT = "logout"
REPLACED = "replaced"
# The same login continues under another key of the previous engine.
RENEWED = "renewed"
REPLACEMENTS = (REPLACED, RENEWED)
# How long after a key change a request with the old key is assumed to come from a browser that gets the new one.
_OVERLAP_MS = 5_000


def has_record(error: SojournError) -> bool:
    """Returns whether Sojourn has the session or its tombstone, although it rejected the request."""
    return isinstance(error, SessionRevokedError | SessionRotatedError) or "id_taken_until_ms" in error.metadata


def was_ended_by_request(error: SessionGoneError) -> bool:
    return was_replaced(error) or error.metadata.get("revoke_reason") == LOGOUT


def was_replaced(error: SojournError) -> bool:
    """Returns whether another request has given the browser a new key."""
    return was_renewed(error) or error.metadata.get("revoke_reason") == REPLACED


def was_renewed(error: SojournError) -> bool:
    """Returns whether the same login continues under a new key."""
    is_rotated = isinstance(error, SessionRotatedError | SessionAlreadyRotatedError)
    return is_rotated or error.metadata.get("revoke_reason") == RENEWED


def was_just_replaced(error: SessionGoneError, request_started_at: float) -> bool:
    times = error.metadata
    replaced_at_ms = times.get("rotated_at_ms") or times.get("revoked_at_ms")
    if not (was_replaced(error) and replaced_at_ms and "answered_at_ms" in times):
        return False
    started_at_ms = int(times["answered_at_ms"]) - (time.monotonic() - request_started_at) * 1000
    return started_at_ms - int(replaced_at_ms) < _OVERLAP_MS


def check_all_replicas(session_id: str) -> bool:
    """Returns whether the key was renewed. Raises `SessionGoneError` if a replica has ended the session.

    Nodes report a rotation only once every replica has it, so none can accept a `Revoke` of this ID afterward.
    """
    try:
        get_client().get(session_id, consistency="all", causal_token="", timeout=_requests.confirmation_timeout())
    except SessionGoneError as error:
        if has_record(error) and not was_renewed(error):
            raise
        return was_renewed(error)
    return False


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
        if loaded and loaded.principal:
            client.end_session(loaded.principal, loaded.ref, reason=reason)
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
