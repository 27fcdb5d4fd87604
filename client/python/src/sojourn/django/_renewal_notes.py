"""Links a renewed key of the previous engine to its successors, for a logout that loaded the old key.

A note is an entry in that engine, and is written only once. It therefore also orders concurrent renewals and logouts.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from datetime import timedelta

from django.conf import settings
from django.utils import timezone
from django.utils.crypto import salted_hmac

from ._fields import EXPIRY_FIELD
from ._previous import PreviousEngine

# Longer than any ordinary request takes.
_LIFETIME = timedelta(hours=1)
# Shorter than a session key, so that no note is adopted or swept.
_KEY_LENGTH = 31
_SUCCESSOR_FIELD = "_sojourn_successor"


def add(previous: PreviousEngine, key: str, successor: str) -> bool:
    """Returns false if a logout has closed the key's notes."""
    for note_key in _note_keys(key, settings.SECRET_KEY):
        if _write(previous, note_key, successor):
            return True
        if (noted := _successor(previous, note_key)) in (None, successor):
            return noted == successor
    return False


def read(previous: PreviousEngine, key: str, *, close: bool = False) -> Iterator[str]:
    """Yields the key's successors. With `close`, it appends a note without one, after which none can be added."""
    for secret in (settings.SECRET_KEY, *settings.SECRET_KEY_FALLBACKS):
        for note_key in _note_keys(key, secret):
            if (close and _write(previous, note_key, None)) or not (successor := _successor(previous, note_key)):
                break
            yield successor


def _write(previous: PreviousEngine, note_key: str, successor: str | None) -> bool:
    return previous.add(note_key, {_SUCCESSOR_FIELD: successor, EXPIRY_FIELD: (timezone.now() + _LIFETIME).isoformat()})


def _successor(previous: PreviousEngine, note_key: str) -> str | None:
    note = previous.load(note_key)
    return note.fields.get(_SUCCESSOR_FIELD) if note else None


def _note_keys(key: str, secret: str | bytes) -> Iterator[str]:
    # Without the secret, the old key's holder could send these as cookies to an old instance, and delete the notes.
    for index in itertools.count():
        yield salted_hmac(f"sojourn.django.renewal.{index}", key, secret, algorithm="sha256").hexdigest()[:_KEY_LENGTH]
