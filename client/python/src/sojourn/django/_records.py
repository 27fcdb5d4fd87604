"""Reads and writes Django sessions in Sojourn."""

from __future__ import annotations

import contextlib
import functools
import json
import time
from dataclasses import dataclass, replace
from datetime import datetime, timedelta, timezone
from typing import Any

from django.contrib.sessions.backends.base import SessionBase

from .. import _decode as decode
from .. import _encode as encode
from .. import _sessions
from .._encode import Message
from ..errors import (
    InvalidRequestError,
    NotAsExpectedError,
    NotYetError,
    SessionGoneError,
    SessionNotFoundError,
    UnavailableError,
)
from ..models import Login, RawValue
from . import _admission, _fields, _keys, _password_hash, _requests
from ._browser import DEVICE_BYTES_MAX, Browser
from ._fields import EXPIRY_FIELD, RESERVED_PREFIX, Attributes, Fields
from ._previous import PreviousRecord
from ._settings import get_options

_COOKIE_RENEWED_AT = f"{RESERVED_PREFIX}cookie_renewed_at"
# The idle timeout that Django asked for. The session's own may be shorter, because nodes clamp it.
_REQUESTED_TIMEOUT = f"{RESERVED_PREFIX}idle_timeout"
# Shows which logouts precede the login. Every other one ends a sibling, even if it has kept this session.
_PROOF = f"{RESERVED_PREFIX}login_proof"
# In a sibling, the list reference of the login's first session.
_FIRST_REF = f"{RESERVED_PREFIX}sibling_of"
_ADOPTED_EARLY = f"{RESERVED_PREFIX}adopted_early"
# How often a renewal starts over because another request has just changed the login.
_RENEWAL_RETRIES_MAX = 8
# The share of its age after which a save renews the session cookie.
_COOKIE_RENEWAL_SHARE = 0.01
# Django has no absolute timeout, so ask for more than any cluster allows. The node clamps it.
_ABSOLUTE_TIMEOUT = timedelta(days=3650)
# Django does not record when a user logged in, and an adoption must not pass for a recent login.
_UNKNOWN_LOGIN_TIME = datetime.fromtimestamp(0, timezone.utc)


@dataclass(repr=False, slots=True)
class Record:
    """A session as this request last read or wrote it."""

    key: str
    id: str
    user: str | None
    attributes: Attributes
    causal_token: str
    state: Message
    """The session as it was loaded."""

    @property
    def login(self) -> Login | None:
        return decode.login(self.state["auth"]) if "auth" in self.state else None

    @property
    def principal(self) -> str:
        return str(self.state.get("auth", {}).get("principal", ""))

    @property
    def ref(self) -> str:
        """Identifies the session in its user's list."""
        return decode.opaque(self.state["feedKey"])

    @property
    def first_ref(self) -> str:
        return self._text(_FIRST_REF) or self.ref

    @property
    def renewal_proof(self) -> str | None:
        return self._text(_PROOF)

    @property
    def is_adopted_early(self) -> bool:
        return _ADOPTED_EARLY in self.state["attributes"]

    def number(self, name: str) -> float:
        return float(self.attributes[name]["json"]) if name in self.attributes else 0

    def _text(self, name: str) -> str | None:
        value = self.state["attributes"].get(name)
        return str(json.loads(value["json"])) if value else None


class Records:
    """Uses the serializer and the cookie age of one session store."""

    def __init__(self, store: SessionBase, browser: Browser) -> None:
        self._store = store
        self._browser = browser
        self.serializer: type[Any] = store.serializer

    def read(self, key: str) -> tuple[Record, Fields]:
        """Raises `NotYetError` if only an unreachable region can determine whether the session is alive."""
        if not _keys.is_well_formed(key):
            raise SessionGoneError("the session key is malformed")
        try:
            return self._decode(key, self._get(_keys.session_id(key)))
        except (SessionNotFoundError, UnavailableError) as error:
            # A session that looks idle here may be in use there.
            if "unasked_regions" in error.metadata or error.reason == "SESSION_INCOMPLETE":
                raise NotYetError(str(error), reason=error.reason, metadata=error.metadata) from error
            raise
        except InvalidRequestError as error:
            if error.metadata.get("field") == "session_id":
                raise SessionGoneError("the node does not support the key's format") from error
            raise

    def read_all_replicas(self, key: str) -> tuple[Record, Fields]:
        """Raises `NotYetError` unless all of them respond."""
        try:
            return self._decode(key, _requests.get_from_all_replicas(_keys.session_id(key)))
        except UnavailableError as error:
            raise NotYetError(str(error), reason=error.reason, metadata=error.metadata) from error

    def create(self, fields: Fields, login: Login | None = None) -> Record:
        user = _fields.user(fields)
        proof = None
        # Only a sibling needs the proof, so a login succeeds without it.
        with contextlib.suppress(UnavailableError):
            proof = user and _admission.issue_proof(user)
        response = self._create(fields, login or user, {_PROOF: proof}, short_id=get_options().short_keys)
        return self._decode(response["sessionId"], response)[0]

    def create_sibling(self, original: Record, fields: Fields, device_suffix: str) -> Record:
        """As an adoption, it keeps the original's absolute deadline, and is subject to every later logout."""
        login = original.login
        created_at = decode.timestamp(original.state["createdAtMs"])
        create = functools.partial(
            self._create,
            fields,
            # The old key cannot read whether a role or level has been removed since the load.
            login and replace(login, roles=(), level=min(login.level, 1)),
            {_PROOF: original.renewal_proof, _FIRST_REF: original.first_ref},
            device=self._browser.device[: DEVICE_BYTES_MAX - len(device_suffix)] + device_suffix,
            absolute_timeout=decode.timestamp(original.state["absoluteDeadlineMs"]) - created_at,
            switched_at=created_at,
            # A node generates the ID only with a proof. A malformed one proves nothing.
            login_proof=original.renewal_proof or "none",
            consistency="all",
        )
        try:
            response = create(short_id=get_options().short_keys)
        except InvalidRequestError as error:
            if error.metadata.get("field") != "switched_at_ms":
                raise
            # An old node generates no ID for an adoption.
            response = create(adopted_id=_keys.generate_id(short=get_options().short_keys))
        return self._decode(response["sessionId"], response)[0]

    def adopt(self, session: PreviousRecord, switch_at: datetime) -> tuple[Record, Fields]:
        """Returns the current session, which differs from `session` if a parallel request came first."""
        now = datetime.now(timezone.utc)
        response = self._create(
            session.fields,
            Login(session.user, authenticated_at=_UNKNOWN_LOGIN_TIME) if session.user else None,
            {
                _PROOF: session.user and (session.renewal_proof or session.proof),
                _ADOPTED_EARLY: now < switch_at and session.renewal_proof is not None,
            },
            adopted_id=_keys.session_id(session.key),
            switched_at=min(switch_at, now),
            login_proof=session.proof,
        )
        return self._decode(session.key, response)

    def update(self, record: Record, fields: Fields) -> None:
        """Writes only the fields that differ from the record."""
        changed, removed = _fields.diff(record.attributes, fields, self.serializer)
        changed |= _password_hash.copy_to_write(record.id, record.attributes, changed)
        idle_timeout = self._idle_timeout(fields)
        message: Message = {"changes": {"setAttributes": changed, "removeAttributes": removed}, "touch": True}
        # Writing an unchanged timeout could undo a concurrent `set_expiry`.
        if idle_timeout != record.number(_REQUESTED_TIMEOUT):
            changed[_REQUESTED_TIMEOUT] = encode.value(idle_timeout)
            message["idleTimeoutMs"] = encode.milliseconds(idle_timeout)
        has_new_expiry = EXPIRY_FIELD in changed or EXPIRY_FIELD in removed
        is_cookie_due = time.time() - record.number(_COOKIE_RENEWED_AT) >= idle_timeout * _COOKIE_RENEWAL_SHARE
        if self._browser.is_receiving_cookie and (has_new_expiry or is_cookie_due):
            changed[_COOKIE_RENEWED_AT] = encode.value(time.time())
            self._browser.needs_cookie_renewal = True
        elif has_new_expiry:
            changed[_COOKIE_RENEWED_AT] = encode.value(0)
        message["exactDeadline"] = bool(changed or removed)
        response = _requests.update(record.id, record.causal_token, message)
        record.causal_token = decode.opaque(response["causalToken"])
        record.attributes.update(changed)
        for name in removed:
            record.attributes.pop(name, None)

    def renew(self, record: Record, fields: Fields) -> Record:
        """Rotates to a random ID, and leaves the save to the caller. Every logout of the old key ends the new one."""
        # Reject invalid fields while the browser's key still works.
        _fields.encode(fields, self.serializer)
        try:
            response = _rotate(record.id, record.causal_token)
        except NotYetError:
            # After a failover, the writes that this request read may be unreachable.
            response = _rotate(record.id, "")
        new_id = response["sessionId"]
        return replace(record, key=new_id, id=new_id, causal_token=decode.opaque(response["causalToken"]))

    def _get(self, session_id: str) -> Message:
        remembered = _requests.scope().tokens
        token = self._browser.causal_token or remembered.get(session_id)
        # The second attempt reaches another node if the first one hangs.
        for _ in range(2 if token else 0):
            try:
                return _requests.get(session_id, token, get_options().causal_wait)
            except (InvalidRequestError, NotAsExpectedError, NotYetError):
                # The token is forged, or its writes are in an unreachable region. Later pages need not wait again.
                remembered.remember(session_id, "", only_replace=token)
                self._browser.causal_token = None
                self._browser.has_unusable_token = True
                break
            except UnavailableError:
                continue
        return _requests.get(session_id, "")

    def _create(self, fields: Fields, login: Login | str | None, reserved: dict[str, Any], **options: Any) -> Message:
        encoded: dict[str, Any] = _fields.encode(fields, self.serializer)
        attributes: dict[str, Any] = {name: RawValue(*value.popitem()) for name, value in encoded.items()}
        attributes |= {name: value for name, value in reserved.items() if value}
        attributes[_REQUESTED_TIMEOUT] = self._idle_timeout(fields)
        # An adopted session keeps its cookie, whose age is unknown.
        if self._browser.is_receiving_cookie and "adopted_id" not in options:
            attributes[_COOKIE_RENEWED_AT] = time.time()
        options.setdefault("device", self._browser.device if login else "")
        options.setdefault("absolute_timeout", _ABSOLUTE_TIMEOUT)
        call = _sessions.create(
            _requests.scope(),
            attributes,
            login=login,
            idle_timeout=attributes[_REQUESTED_TIMEOUT],
            clamp_timeouts=True,
            **options,
        )
        return _requests.issue_id(call)

    def _decode(self, key: str, response: Message) -> tuple[Record, Fields]:
        state = response["session"]
        session_id = _keys.session_id(key)
        attributes = _password_hash.as_seen_by(session_id, state["attributes"])
        fields = _fields.decode(attributes, self.serializer)
        record = Record(
            key=key,
            id=session_id,
            user=_fields.user(fields),
            attributes=attributes,
            causal_token=decode.opaque(response["causalToken"]),
            state=state,
        )
        return record, fields

    def _idle_timeout(self, fields: Fields) -> int:
        return max(self._store.get_expiry_age(expiry=fields.get(EXPIRY_FIELD)), 1)


def refresh_proof(record: Record) -> None:
    """Records that the session has survived its user's logouts so far. The write fails if it has not."""
    if proof := _admission.issue_proof(record.user):
        _requests.update(record.id, record.causal_token, {"changes": {"setAttributes": {_PROOF: encode.value(proof)}}})


def _rotate(session_id: str, token: str, retries: int = _RENEWAL_RETRIES_MAX) -> Message:
    current = _requests.get(session_id, token)
    state = current["session"]
    build = functools.partial(
        _sessions.rotate,
        _requests.scope(),
        session_id,
        remove=_password_hash.copy_names(state["attributes"]),
        grace=0,
        # A long key keeps the only format that the first release of this package accepts.
        short_id=_keys.is_short(session_id),
        causal_token=decode.opaque(current["causalToken"]),
    )
    if "auth" in state:
        # Nodes keep both IDs of a double click only if each rotation writes the login.
        call = build(login=decode.login(state["auth"]))
        call.message["sameLogin"] = True
        try:
            return _requests.issue_id(call)
        except NotAsExpectedError:
            if not retries:
                raise
            return _rotate(session_id, token, retries - 1)
        except InvalidRequestError as error:
            # At an old node, writing the login could restore a role that was just removed.
            if not _requests.is_unknown_field(error):
                raise
    return _requests.issue_id(build())
