"""The session store. Its async methods run the sync ones in a thread, as those of Django's own engines do."""

from __future__ import annotations

import functools
import re
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any

from asgiref.sync import sync_to_async
from django.contrib.auth import SESSION_KEY as USER_FIELD
from django.contrib.auth import aget_user, get_user
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.contrib.sessions.exceptions import SessionInterrupted
from django.utils import timezone

from ..errors import (
    InvalidRequestError,
    NotYetError,
    SessionAlreadyRotatedError,
    SessionGoneError,
    SessionRevokedError,
    SessionRotatedError,
    UnavailableError,
)
from ..models import Login, RawValue, Session
from . import _fields, _renewal
from ._settings import causal_wait, get_client

_GENERATED_ID = re.compile(r"[\w-]{43}(~[\w-]{21}[AQgw])?", re.ASCII)
_EXPIRY_FIELD = "_session_expiry"
_COOKIE_RENEWED_AT = f"{_fields.RESERVED_PREFIX}cookie_renewed_at"
# The idle timeout that Django asked for. The session's own may be shorter, because nodes clamp it.
_REQUESTED_TIMEOUT = f"{_fields.RESERVED_PREFIX}idle_timeout"
# The share of its age after which a save renews the session cookie.
_COOKIE_RENEWAL_SHARE = 0.01
# Django has no absolute timeout, so ask for more than any cluster allows. The node clamps it.
_ABSOLUTE_TIMEOUT = timedelta(days=3650)
_REPLACED = "replaced"
_LOGOUT = "logout"
_INTERRUPTED = "The request's session ended before the request completed, for example through a concurrent logout."


@dataclass(frozen=True)
class _Baseline:
    """The session as this request last read or wrote it."""

    session: Session
    attributes: Mapping[str, RawValue] = field(repr=False)
    user: str | None


def _user(fields: Mapping[str, Any]) -> str | None:
    user = fields.get(USER_FIELD)
    return None if user in (None, "") else str(user)


def _has_expired(fields: Mapping[str, Any]) -> bool:
    # A node's timeouts are at least one second, and a gateway check extends them, so check fixed dates here too.
    expiry = fields.get(_EXPIRY_FIELD)
    return isinstance(expiry, str) and datetime.fromisoformat(expiry) <= timezone.now()


def _is_flushed_by_hash_check() -> bool:
    """Returns whether `flush` was called because the session's password hash is outdated, instead of for a logout."""
    # Django passes no argument and sends no signal that would distinguish this call from a view's own.
    return sys._getframe(2).f_code in (get_user.__code__, aget_user.__code__)


class SessionStore(SessionBase):
    """Stores each field as an attribute, and saves only the fields that this request changed."""

    _session: dict[str, Any]

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        self._baseline: _Baseline | None = None
        self._cycled_keys: set[str] = set()
        # A session that a hash check has left alive, and that a logout in this request must still end.
        self._spared: Session | None = None
        # The middleware sets these.
        self.causal_token: str | None = None
        self.device = ""
        self.has_cookie = False
        # The middleware reads these.
        self.needs_cookie_renewal = False
        self.was_ended_by_other_request = False
        self.overlaps_renewal = False

    def __setitem__(self, key: str, value: Any) -> None:
        super().__setitem__(key, value)
        # Replace the session now, so that receivers of `user_logged_in` see its final key.
        if key == USER_FIELD and _user(self._session) != (self._baseline.user if self._baseline else None):
            self.cycle_key()

    async def aset(self, key: str, value: Any) -> None:
        if key == USER_FIELD:
            await sync_to_async(self.__setitem__)(key, value)
        else:
            await super().aset(key, value)

    def load(self) -> dict[str, Any]:
        self._baseline = None
        try:
            session = self._read(self.session_key)
        except SessionGoneError as error:
            reason = error.metadata.get("revoke_reason")
            self.was_ended_by_other_request = isinstance(error, SessionRotatedError) or reason in (_REPLACED, _LOGOUT)
            self.overlaps_renewal = _renewal.was_just_renewed(error)
        else:
            fields = _fields.decode(session.attributes, self.serializer)
            if not _has_expired(fields):
                self._remember(session, fields)
                return fields
        self._session_key = None
        self.causal_token = None
        return {}

    def exists(self, session_key: str | None) -> bool:
        try:
            return not _has_expired(self._read(session_key).attributes)
        except SessionGoneError:
            return False

    def create(self) -> None:
        fields = getattr(self, "_session_cache", {})
        self._adopt(self._create(fields, None), fields)

    def save(self, must_create: bool = False) -> None:
        if self.session_key is None:
            self.create()
            return
        if must_create:
            raise CreateError("Sojourn generates session keys, so a session cannot be created with a given key.")
        fields = self._session
        if self._baseline is None and self.session_key is not None:
            # `clear` skips the load, but only fields that were read can be removed.
            self.load()
        if self._baseline is None:
            raise UpdateError
        try:
            if _user(fields) == self._baseline.user:
                self._update(self._baseline, fields)
            else:
                self._replace(fields)
        except SessionGoneError as error:
            raise UpdateError from error

    def cycle_key(self) -> None:
        fields = self._session
        if self._baseline is None and self.session_key is not None:
            self.load()
        old = self._baseline
        try:
            if old is not None and old.user is not None and old.user == _user(fields):
                self._renew(old, fields)
            else:
                self._replace(fields)
        except (SessionGoneError, SessionAlreadyRotatedError) as error:
            # Otherwise the middleware would save the fields, or send the ended session's cookie.
            self.modified = False
            raise SessionInterrupted(_INTERRUPTED) from error

    async def acycle_key(self) -> None:
        await sync_to_async(self.cycle_key)()

    def delete(self, session_key: str | None = None) -> None:
        if session_key is None:
            session_key = self.session_key
        if session_key is not None and not self._revoke(session_key):
            loaded = self._baseline.session if self._baseline and session_key == self.session_key else None
            _renewal.end_renewed(session_key, loaded, _LOGOUT)

    def flush(self) -> None:
        self._flush(_is_flushed_by_hash_check())

    async def aflush(self) -> None:
        await sync_to_async(self._flush)(_is_flushed_by_hash_check())

    @classmethod
    def clear_expired(cls) -> None:
        """Does nothing, because nodes delete expired sessions."""

    def _revoke(self, session_key: str) -> bool:
        """Returns false if the session lives on, because another request has renewed its key."""
        # Deleting the old key after one's own `cycle_key` is a cleanup, not a logout.
        if _GENERATED_ID.fullmatch(session_key) and session_key not in self._cycled_keys:
            try:
                get_client().revoke(session_key, reason=_LOGOUT)
            except SessionGoneError as error:
                return not isinstance(error, SessionRotatedError)
        return True

    def _flush(self, is_hash_check: bool) -> None:
        # Revoke first: if that fails, the request must not look like a completed logout.
        if self._spared is not None:
            _renewal.end_renewed(self._spared.id, self._spared, _LOGOUT)
            self._spared = None
        if not is_hash_check or self._baseline is None:
            self.delete()
        elif not self._revoke(self._baseline.session.id):
            # This request overlaps the password change. Django checks the renewed session's hash at its next use.
            self._spared = self._baseline.session
        self.clear()
        self._session_key = None
        self._baseline = None
        self.causal_token = None
        self.was_ended_by_other_request = self.overlaps_renewal = self._spared is not None

    def _read(self, session_key: str | None) -> Session:
        if session_key is None or not _GENERATED_ID.fullmatch(session_key):
            raise SessionGoneError("Sojourn did not generate this session key")
        client = get_client()
        token = self.causal_token if session_key == self.session_key else None
        # The second attempt reaches another node if the first one hangs.
        for _ in range(2):
            try:
                return client.get(session_key, causal_token=token, timeout=causal_wait())
            except (InvalidRequestError, NotYetError):
                break
            except UnavailableError:
                continue
        # The token is forged, or its writes are in an unreachable region. The local copy is the best available.
        return client.get(session_key, causal_token="")

    def _remember(self, session: Session, fields: Mapping[str, Any]) -> None:
        self._baseline = _Baseline(session, _fields.encode(fields, self.serializer), _user(fields))
        self.causal_token = session.causal_token

    def _adopt(self, session: Session, fields: dict[str, Any]) -> None:
        self._session_key = session.id
        self._session_cache = fields
        self._remember(session, fields)
        self.modified = True

    def _idle_timeout(self, fields: Mapping[str, Any]) -> int:
        return max(self.get_expiry_age(expiry=fields.get(_EXPIRY_FIELD)), 1)

    def _create(self, fields: Mapping[str, Any], login: Login | None) -> Session:
        attributes: dict[str, Any] = _fields.encode(fields, self.serializer)
        idle_timeout = self._idle_timeout(fields)
        attributes[_REQUESTED_TIMEOUT] = idle_timeout
        if self.has_cookie:
            attributes[_COOKIE_RENEWED_AT] = time.time()
        user = _user(fields)
        return get_client().create(
            attributes,
            login=login or user,
            device=self.device if user else "",
            idle_timeout=idle_timeout,
            absolute_timeout=_ABSOLUTE_TIMEOUT,
            clamp_timeouts=True,
        )

    def _update(self, baseline: _Baseline, fields: Mapping[str, Any]) -> None:
        attributes = _fields.encode(fields, self.serializer)
        changed: dict[str, Any] = {
            name: raw for name, raw in attributes.items() if baseline.attributes.get(name) != raw
        }
        removed = sorted(baseline.attributes.keys() - attributes.keys())
        idle_timeout = self._idle_timeout(fields)
        # Writing an unchanged timeout could undo a concurrent `set_expiry`.
        if idle_timeout != baseline.session.attributes.get(_REQUESTED_TIMEOUT):
            changed[_REQUESTED_TIMEOUT] = idle_timeout
        cookie_age = time.time() - baseline.session.attributes.get(_COOKIE_RENEWED_AT, 0)
        is_cookie_due = cookie_age >= idle_timeout * _COOKIE_RENEWAL_SHARE
        if self.has_cookie and (is_cookie_due or _EXPIRY_FIELD in changed or _EXPIRY_FIELD in removed):
            changed[_COOKIE_RENEWED_AT] = time.time()
            self.needs_cookie_renewal = True
        update = functools.partial(
            get_client().update,
            baseline.session.id,
            changed,
            remove=removed,
            touch=True,
            exact_deadline=bool(changed or removed),
            idle_timeout=changed.get(_REQUESTED_TIMEOUT),
        )
        try:
            session = update(causal_token=baseline.session.causal_token)
        except NotYetError:
            # After a failover, the writes that this request read may be unreachable.
            session = update(causal_token="")
        # The next save of this request must not mistake a concurrent `set_expiry` for its own change.
        self._remember(replace(session, attributes={**session.attributes, _REQUESTED_TIMEOUT: idle_timeout}), fields)

    def _renew(self, old: _Baseline, fields: Mapping[str, Any]) -> None:
        # Reject invalid fields while the browser's key still works.
        _fields.encode(fields, self.serializer)
        renewed = _renewal.renew(old.session)
        self._cycled_keys.add(old.session.id)
        self._session_key = renewed.id
        self._baseline = replace(old, session=replace(old.session, id=renewed.id, causal_token=renewed.causal_token))
        self.modified = True
        # The fields need their own write, because the second rotation of a double click changes nothing.
        self._update(self._baseline, fields)

    def _replace(self, fields: dict[str, Any]) -> None:
        """Moves the fields to a new session. Unlike with a rotation, concurrent writes to the old one stay behind."""
        old = self._baseline
        session = self._create(fields, old.session.login if old and old.user == _user(fields) else None)
        if old is not None:
            try:
                self._retire(old)
            except SessionGoneError:
                get_client().revoke(session.id)
                raise
        self._adopt(session, fields)

    def _retire(self, old: _Baseline) -> None:
        """Revokes a replaced session. Raises `SessionGoneError` if a logout came first, which must not be undone."""
        client = get_client()
        try:
            if old.user is not None:
                # This read follows the creation of the new session, so a global logout cannot slip between the two.
                client.get(old.session.id, causal_token="", attributes=[USER_FIELD])
            # An anonymous session may be replaced twice, as when a login form is submitted twice.
            if client.revoke(old.session.id, reason=_REPLACED).reason != _REPLACED:
                raise SessionRevokedError("the session was revoked", reason="SESSION_REVOKED")
        except SessionRotatedError:
            _renewal.end_renewed(old.session.id, old.session, _REPLACED)
