"""Maps each top-level session field to an attribute, in the JSON form of the API."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import logging
from collections.abc import Mapping
from datetime import datetime
from typing import Any, TypeAlias

from django.contrib.auth import SESSION_KEY as USER_FIELD
from django.core.signing import JSONSerializer
from django.utils import timezone

from .. import _encode
from .._encode import Message
from ..errors import InvalidRequestError

Fields: TypeAlias = dict[str, Any]
Attributes: TypeAlias = dict[str, Message]

EXPIRY_FIELD = "_session_expiry"
RESERVED_PREFIX = "sojourn:"
# Starts the attribute name of a field whose own name nodes would reject. The value is a pair of name and value.
_HASHED_NAME_PREFIX = f"{RESERVED_PREFIX}field:"
_NAME_BYTES_MAX = 128
# Starts a text value with Python's dialect of JSON, which has NaN and Infinity. Strings are never stored as text.
_PYTHON_JSON_PREFIX = f"{RESERVED_PREFIX}json:"


def user(fields: Fields) -> str | None:
    user = fields.get(USER_FIELD)
    return None if user in (None, "") else str(user)


def have_expired(fields: Fields) -> bool:
    # A node's timeouts are at least one second, and a gateway check extends them, so check fixed dates here too.
    expiry = fields.get(EXPIRY_FIELD)
    if isinstance(expiry, str):
        return datetime.fromisoformat(expiry) <= timezone.now()
    return isinstance(expiry, (int, float)) and expiry < 0


def encode(fields: Mapping[Any, Any], serializer: type[Any]) -> Attributes:
    attributes = {}
    for key, value in fields.items():
        # Django's JSON serializer also turns a key such as 0 into a string.
        name = key if isinstance(key, str) else next(iter(json.loads(json.dumps({key: None}))))
        if name.startswith(RESERVED_PREFIX):
            raise InvalidRequestError(f"session fields must not start with {RESERVED_PREFIX!r}")
        if not _is_attribute_name(name):
            value = [name, value]
            name = _HASHED_NAME_PREFIX + hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()
        # Strings are JSON with any serializer, so that nodes can read token claims and `oidc_sid`.
        is_json = serializer is JSONSerializer or type(value) is str
        attributes[name] = _encode_value(value if is_json else serializer().dumps({name: value}))
    return attributes


def decode(attributes: Attributes, serializer: type[Any]) -> Fields:
    fields = {}
    for name in sorted(attributes):
        is_reserved = name.startswith(RESERVED_PREFIX)
        if is_reserved and not name.startswith(_HASHED_NAME_PREFIX):
            continue
        try:
            value = _decode_value(name, attributes[name], serializer)
            if is_reserved:
                name, value = value
            fields[name] = value
        except Exception:  # noqa: BLE001 (a serializer can raise anything, and Django also discards such data)
            logging.getLogger("django.security.SuspiciousSession").warning("Session data corrupted")
    return fields


def diff(stored: Attributes, fields: Fields, serializer: type[Any]) -> tuple[Attributes, list[str]]:
    """Returns the attributes to write and to remove. Comparing encodings also reveals nested changes."""
    current = encode(fields, serializer)
    differing = {name: value for name, value in stored.items() if current.get(name) != value}
    # Another client may have encoded the same value differently. This also drops attributes that are not fields.
    loaded = encode(decode(differing, serializer), serializer)
    changed = {name: value for name, value in current.items() if value not in (stored.get(name), loaded.get(name))}
    return changed, [name for name in loaded if name not in current]


def _is_attribute_name(name: str) -> bool:
    try:
        return 0 < len(name.encode()) <= _NAME_BYTES_MAX
    except UnicodeEncodeError:
        return False


def _encode_value(value: Any) -> Message:
    try:
        return _encode.value(value)
    except InvalidRequestError:
        with contextlib.suppress(TypeError, ValueError, RecursionError):
            return {"text": _PYTHON_JSON_PREFIX + json.dumps(value, separators=(",", ":"))}
        raise


def _decode_value(name: str, value: Message, serializer: type[Any]) -> Any:
    if "json" in value:
        return json.loads(value["json"])
    if "text" in value:
        text = value["text"]
        return json.loads(text.removeprefix(_PYTHON_JSON_PREFIX)) if text.startswith(_PYTHON_JSON_PREFIX) else text
    data = base64.b64decode(value["data"])
    return data if serializer is JSONSerializer else serializer().loads(data)[name]
