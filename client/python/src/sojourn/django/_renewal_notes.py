"""Links a renewed key of the previous engine to its successor, for a logout that loaded the old key.

A note is an entry in that engine, and is written only once. It therefore also orders concurrent renewals and logouts.
"""

from __future__ import annotations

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


def claim(previous: PreviousEngine, key: str, successor: str | None) -> str | None:
    """Returns the successor in the key's first note. A logout's note has none."""
    fields = {_SUCCESSOR_FIELD: successor, EXPIRY_FIELD: (timezone.now() + _LIFETIME).isoformat()}
    is_first = previous.add(_note_key(key, settings.SECRET_KEY), fields)
    return successor if is_first and successor else read(previous, key)


def read(previous: PreviousEngine, key: str) -> str | None:
    for secret in (settings.SECRET_KEY, *settings.SECRET_KEY_FALLBACKS):
        note = previous.load(_note_key(key, secret))
        if note and (successor := note.fields.get(_SUCCESSOR_FIELD)):
            return str(successor)
    return None


def _note_key(key: str, secret: str | bytes) -> str:
    # Without the secret, the old key's holder could send this as a cookie to an old instance, and delete the note.
    return salted_hmac("sojourn.django.renewal", key, secret, algorithm="sha256").hexdigest()[:_KEY_LENGTH]
