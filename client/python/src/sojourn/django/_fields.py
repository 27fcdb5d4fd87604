"""Maps each top-level session field to the attribute with the same name."""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping
from typing import Any

from django.core.signing import JSONSerializer

from .._encode import raw_value
from ..errors import InvalidRequestError
from ..models import RawValue

RESERVED_PREFIX = "sojourn:"


def encode(fields: Mapping[Any, Any], serializer: type[Any]) -> dict[str, RawValue]:
    """Returns an immutable snapshot, so that comparing two of them also reveals nested changes."""
    attributes = {}
    for key, value in fields.items():
        # Django's JSON serializer also turns a key such as 0 into a string.
        name = key if isinstance(key, str) else next(iter(json.loads(json.dumps({key: None}))))
        if name.startswith(RESERVED_PREFIX):
            raise InvalidRequestError(f"session fields must not start with {RESERVED_PREFIX!r}")
        # Strings are JSON with any serializer, so that nodes can read token claims and `oidc_sid`.
        is_json = serializer is JSONSerializer or type(value) is str
        attributes[name] = raw_value(value if is_json else serializer().dumps({name: value}))
    return attributes


def decode(attributes: Mapping[str, Any], serializer: type[Any]) -> dict[str, Any]:
    fields = {}
    for name, value in attributes.items():
        if name.startswith(RESERVED_PREFIX):
            continue
        if serializer is JSONSerializer or not isinstance(value, bytes):
            fields[name] = value
            continue
        try:
            fields[name] = serializer().loads(value)[name]
        except Exception:  # noqa: BLE001 (a serializer can raise anything, and Django also discards such data)
            logging.getLogger("django.security.SuspiciousSession").warning("Session data corrupted")
    return fields
