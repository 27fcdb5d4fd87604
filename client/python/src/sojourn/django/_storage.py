"""Applies each session operation in Sojourn or, during a switch, in the previous engine."""

from __future__ import annotations

import contextlib
from typing import TypeAlias

from django.contrib.sessions.backends.base import SessionBase
from django.core.exceptions import ImproperlyConfigured

from .. import _decode as decode
from ..errors import NotYetError, SessionGoneError, SessionNotFoundError
from . import _admission, _endings, _fields, _keys
from ._browser import Browser
from ._fields import Fields
from ._previous import PreviousEngineError, PreviousRecord
from ._records import Record, Records
from ._settings import get_options
from ._switch import Switch

Stored: TypeAlias = Record | PreviousRecord


def _keeps_login(stored: Stored, fields: Fields) -> bool:
    return stored.user is not None and stored.user == _fields.user(fields)


class Storage:
    def __init__(self, store: SessionBase, browser: Browser) -> None:
        self._records = Records(store, browser)

    def find(self, key: str) -> tuple[Stored, Fields]:
        """Raises `SessionGoneError`, or `NotYetError` if the session cannot be read now but may be alive."""
        switch = Switch.for_key(key, self._records)
        stored, fields = switch.find(key) if switch else self._records.read(key)
        if _fields.have_expired(fields):
            raise SessionNotFoundError("the session has expired")
        return stored, fields

    def create(self, fields: Fields, renewal_proof: str | None = None) -> Stored:
        previous = get_options().previous
        if previous and previous.is_in_use:
            # A failing engine must not block a login.
            with contextlib.suppress(PreviousEngineError):
                return previous.create(fields, renewal_proof or _admission.issue_proof(_fields.user(fields)))
        return self._records.create(fields)

    def save(self, stored: Stored, fields: Fields) -> Stored:
        if _fields.user(fields) != stored.user:
            return self._replace(self.locate(stored, fields), fields)
        if isinstance(stored, PreviousRecord):
            stored = self._switch(stored).save(stored, fields)
        if isinstance(stored, Record):
            self._records.update(stored, fields)
        return stored

    def change_key(self, stored: Stored, fields: Fields) -> Stored:
        """If it returns `stored` itself, it has renewed the key, and the caller must still save the fields."""
        if isinstance(stored, PreviousRecord) or not _keeps_login(stored, fields):
            return self._replace(stored, fields)
        # Reject invalid fields while the browser's key still works.
        _fields.encode(fields, self._records.serializer)
        self._records.renew(stored)
        return stored

    def locate(self, stored: Stored, fields: Fields) -> Stored:
        """Returns the session in the store that must change its key."""
        if isinstance(stored, PreviousRecord):
            try:
                return self._switch(stored).locate(stored, is_renewal=_keeps_login(stored, fields))
            except SessionGoneError:
                # An anonymous session may be replaced twice, as when a login form is submitted twice. A change of
                # user must still end the session's renewals.
                if _keeps_login(stored, fields):
                    raise
            except NotYetError:
                if stored.user is not None:
                    raise
        return stored

    def end(self, key: str, loaded: Stored | None, reason: str) -> None:
        switch = Switch.for_key(key, self._records)
        record = loaded if isinstance(loaded, Record) else None
        if switch:
            switch.end(key, record, reason)
        elif _keys.is_well_formed(key):
            _endings.end(_keys.session_id(key), record, reason)

    def end_unless_renewed(self, stored: Stored) -> bool:
        """Returns false if the session may live on under another key."""
        if isinstance(stored, PreviousRecord):
            return self._switch(stored).end_unless_renewed(stored.key)
        return _endings.revoke(stored.id, _endings.LOGOUT)

    def _switch(self, stored: PreviousRecord) -> Switch:
        switch = Switch.for_key(stored.key, self._records)
        if switch is None:
            raise ImproperlyConfigured("SOJOURN: PREVIOUS_ENGINE must generate keys of 32 characters from a-z and 0-9")
        return switch

    def _replace(self, old: Stored, fields: Fields) -> Stored:
        """Moves the fields to a new session. Unlike with a rotation, concurrent writes to the old one stay behind."""
        if isinstance(old, PreviousRecord):
            return self._replace_previous(old, fields)
        login = decode.login(old.auth) if old.auth and old.user == _fields.user(fields) else None
        successor = self._records.create(fields, login)
        _endings.retire(old, successor)
        return successor

    def _replace_previous(self, old: PreviousRecord, fields: Fields) -> Stored:
        renewal_proof = _admission.check(old, self._records.serializer) if _keeps_login(old, fields) else None
        successor = self.create(fields, renewal_proof)
        try:
            self._switch(old).retire(old, successor)
        except SessionGoneError:
            self.end(successor.key, successor, _endings.LOGOUT)
            raise
        return successor
