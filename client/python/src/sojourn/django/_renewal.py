"""Renews a logged-in user's session key by rotation, so that every logout of the old key also ends the new one."""

from __future__ import annotations

import base64
import contextlib
import functools

from django.utils.crypto import salted_hmac

from ..errors import NotYetError, SessionGoneError
from ..models import Session
from ._settings import get_client

# How long after a renewal a request with the old key is assumed to come from a browser that gets the new one.
_OVERLAP_MS = 5_000


def renew(session: Session) -> Session:
    """Gives the session a new ID. Concurrent renewals, as after a double click, get the same one at any node."""
    # Nodes derive the new ID from this key, so the old ID alone must not reveal it.
    key = salted_hmac("sojourn.django.renewal", session.id, algorithm="sha256").digest()
    # Writing the login again would move it up in the eviction order, and could restore a role that was just removed.
    rotate = functools.partial(get_client().rotate, session.id, grace=0, idempotency_key=key)
    try:
        return rotate(causal_token=session.causal_token)
    except NotYetError:
        # After a failover, the writes that this request read may be unreachable.
        return rotate(causal_token="")


def was_just_renewed(error: SessionGoneError) -> bool:
    times = error.metadata
    if not times.keys() >= {"rotated_at_ms", "answered_at_ms"}:
        return False
    return int(times["answered_at_ms"]) - int(times["rotated_at_ms"]) < _OVERLAP_MS


def end_renewed(session_id: str, loaded: Session | None, reason: str) -> None:
    """Ends a session whose ID has been replaced, and which `revoke` therefore rejects."""
    client = get_client()
    with contextlib.suppress(SessionGoneError):
        if loaded and loaded.login and loaded.login.principal:
            ref = base64.urlsafe_b64encode(loaded.feed_key).decode().rstrip("=")
            client.end_session(loaded.login.principal, ref, reason=reason)
        else:
            # The rotation succeeds only at a replica that has not received the renewal.
            rotated = client.rotate(session_id, grace=0, end_if_replaced=True, causal_token="")
            client.revoke(rotated.id, reason=reason)
