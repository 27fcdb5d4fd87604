"""Gives the second request of a double click its own session, a *sibling*.

Only the first request can rotate the key. The second must not learn the new one, but the browser may keep only its
response. `_successors` does the same for the keys of a previous engine.
"""

from __future__ import annotations

import contextlib

from ..errors import SessionGoneError, SojournError
from . import _endings
from ._fields import Fields
from ._records import Record, Records
from ._settings import get_client


def has_room(user: str) -> bool:
    """A sibling must not evict the original, or another device."""
    limit = get_client().get_policy().sessions_max
    return not limit or len(get_client().list_sessions(user)) < limit


def create(records: Records, original: Record, fields: Fields) -> Record:
    """Raises an error unless it is certain that no logout has covered the login that the request loaded."""
    # An unreachable replica would fail the creation, and leave a session whose ID nobody has.
    _endings.check_all_replicas(original.id)
    sibling = records.create_sibling(original, fields, _tag(original))
    try:
        # This creates and then reads, and a logout revokes and then lists, so one of them sees the other.
        _endings.check_all_replicas(original.id)
        # A node rejects a replaced ID before it looks at the user, or at logouts that have left no tombstone yet.
        if all(listed.ref != original.ref for listed in get_client().list_sessions(original.principal)):
            raise _endings.revoked_error(_endings.LOGOUT)
    except SojournError:
        _endings.revoke(sibling.id, _endings.REPLACED)
        raise
    return sibling


def end(ended: Record, reason: str) -> None:
    """Ends the other sessions of the same login."""
    if not ended.principal:
        return
    for listed in get_client().list_sessions(ended.principal):
        if listed.ref == ended.first_ref or listed.device.endswith(_tag(ended)):
            with contextlib.suppress(SessionGoneError):
                get_client().end_session(ended.principal, listed.ref, reason=reason)


def _tag(record: Record) -> str:
    """The suffix of the device name by which the user's session list reveals a sibling."""
    return f" #{record.first_ref[-8:]}"
