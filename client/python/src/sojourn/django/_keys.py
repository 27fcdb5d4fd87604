"""Maps session keys, which are also the cookie values, to session IDs."""

from __future__ import annotations

import base64
import hashlib
import re
import secrets

# A renewal appends 17 characters, and third-party tables allow 40, as Django's own does.
_SHORT_ID_LENGTH = 23
_GENERATED_ID = re.compile(r"(?:[\w-]{23}|[\w-]{43})(?:~(?:[\w-]{16}|[\w-]{21}[AQgw]))?", re.ASCII)
_DJANGO_KEY = re.compile("[a-z0-9]{32}")


def is_from_django(key: str) -> bool:
    return _DJANGO_KEY.fullmatch(key) is not None


def is_well_formed(key: str) -> bool:
    return _GENERATED_ID.fullmatch(key) is not None or is_from_django(key)


def session_id(key: str) -> str:
    """Gateways with `cookie_format = "django"` apply the same mapping."""
    if not is_from_django(key):
        return key
    return base64.urlsafe_b64encode(hashlib.sha256(key.encode()).digest()).decode()[:_SHORT_ID_LENGTH]


def generate_id(*, short: bool) -> str:
    return secrets.token_urlsafe(32)[: _SHORT_ID_LENGTH if short else None]


def is_short(session_id: str) -> bool:
    return len(session_id.partition("~")[0]) == _SHORT_ID_LENGTH


def is_renewed(session_id: str) -> bool:
    return "~" in session_id
