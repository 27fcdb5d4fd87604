"""Gives each renewed key its own copy of Django's password hash.

Concurrent renewals leave a session with two valid keys, which share its fields. If one of them changed the password,
the other would inherit the new hash, and so pass the check by which Django ends a user's older sessions.
"""

from __future__ import annotations

import hashlib

from django.contrib.auth import HASH_SESSION_KEY as HASH_FIELD

from . import _keys
from ._fields import RESERVED_PREFIX, Attributes

_PREFIX = f"{RESERVED_PREFIX}hash:"
_DIGEST_LENGTH = 16


def as_seen_by(session_id: str, stored: Attributes) -> Attributes:
    if _keys.is_renewed(session_id) and HASH_FIELD in stored and (own := stored.get(_name(session_id))):
        return {**stored, HASH_FIELD: own}
    return stored


def copy_to_write(session_id: str, stored: Attributes, changed: Attributes) -> Attributes:
    """Returns the key's copy if it is missing or outdated."""
    current = changed.get(HASH_FIELD) or stored.get(HASH_FIELD)
    if current is None or not _keys.is_renewed(session_id):
        return {}
    name = _name(session_id)
    return {} if stored.get(name) == current else {name: current}


def copy_names(stored: Attributes) -> list[str]:
    return [name for name in stored if name.startswith(_PREFIX)]


def _name(session_id: str) -> str:
    return _PREFIX + hashlib.sha256(session_id.encode()).hexdigest()[:_DIGEST_LENGTH]
