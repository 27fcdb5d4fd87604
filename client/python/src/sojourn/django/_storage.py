"""Applies each session operation in Sojourn or, during a switch, in the previous engine."""

from __future__ import annotations

import contextlib
import logging
from typing import TypeAlias

from django.contrib.sessions.backends.base import SessionBase
from django.core.exceptions import ImproperlyConfigured

from ..errors import NotYetError, SessionGoneError, SessionNotFoundError, SojournError
from . import _admission, _endings, _fields, _keys, _siblings, _successors
from ._browser import Browser
from ._fields import Fields
from ._previous import PreviousEngineError, PreviousRecord
from ._records import Record, Records, refresh_proof
from ._settings import get_options
from ._switch import Switch

Stored: TypeAlias = Record | PreviousRecord
_logger = logging.getLogger("sojourn.django")


def keeps_login(stored: Stored, fields: Fields) -> bool:
    return stored.user is not None and stored.user == _fields.user(fields)


class Storage:
    def __init__(self, store: SessionBase, browser: Browser) -> None:
        self._records = Records(store, browser)
        self._uncommitted = browser.uncommitted_successors

    def find(self, key: str) -> tuple[Stored, Fields]:
        """Raises `SessionGoneError`, or `NotYetError` if the session cannot be read now but may be alive."""
        switch = Switch.for_key(key, self._records)
        stored, fields = switch.find(key) if switch else self._records.read(key)
        if _fields.have_expired(fields):
            raise SessionNotFoundError("the session has expired")
        return stored, fields

    def create(self, fields: Fields) -> Stored:
        previous = get_options().previous
        if previous and previous.is_in_use:
            # A failing engine must not block a login.
            with contextlib.suppress(PreviousEngineError):
                return previous.create(fields, _admission.issue_proof(_fields.user(fields)))
        return self._records.create(fields)

    def save(self, stored: Stored, fields: Fields) -> Stored:
        if _fields.user(fields) != stored.user:
            return self.replace(stored, fields)
        if isinstance(stored, PreviousRecord):
            stored = self._switch(stored).save(stored, fields)
        if isinstance(stored, Record):
            self._records.update(stored, fields)
        return stored

    def renew(self, stored: Stored, fields: Fields) -> Stored:
        """Gives a login a new key. If it returns a `Record`, the caller must still save the fields."""
        if isinstance(stored, PreviousRecord):
            switch = self._switch(stored)
            return _successors.renew(switch, switch.locate_for_renewal(stored), fields)
        if adopting := Switch.for_key(stored.key, self._records):
            return _successors.renew(adopting, stored, fields)
        return self._records.renew(stored, fields)

    def create_sibling(self, loaded: Stored, fields: Fields) -> Stored | None:
        """Continues a login whose key another request has renewed. Returns `None` if that could undo a logout."""
        try:
            if loaded.user and _siblings.has_room(loaded.user):
                if switch := Switch.for_key(loaded.key, self._records):
                    return _successors.create(switch, loaded, fields)
                if isinstance(loaded, Record):
                    return _siblings.create(self._records, loaded, fields)
        except SojournError as error:
            _logger.warning("the second of two concurrent key renewals gets no session: %s", error)
        return None

    def refresh_proof(self, stored: Stored) -> None:
        if isinstance(stored, Record):
            refresh_proof(stored)
        elif (current := self._switch(stored).refresh_proof(stored.key)) and current.user == stored.user:
            stored.proof = current.proof

    def track_until_commit(self, old_key: str, successor: PreviousRecord) -> None:
        self._uncommitted[old_key] = successor
        self._switch(successor).previous.on_commit(lambda: self._uncommitted.pop(old_key, None))

    def restore_rolled_back_renewals(self) -> None:
        """Django has no rollback hook, so this also repeats the renewals of an open transaction, to no effect."""
        for old_key, successor in list(self._uncommitted.items()):
            _successors.restore(self._switch(successor), old_key, successor)
            self.track_until_commit(old_key, successor)

    def replace(self, old: Stored, fields: Fields) -> Stored:
        """Moves the fields to a new session. Unlike with a renewal, concurrent writes to the old one stay behind."""
        if isinstance(old, PreviousRecord):
            old = self._locate_replaced(old)
        if isinstance(old, PreviousRecord):
            return self._replace_previous(old, fields)
        successor = self._records.create(fields, old.login if old.user == _fields.user(fields) else None)
        try:
            _endings.retire(old, successor)
        finally:
            # A change of user logs the previous one out, so the login's other sessions end too.
            if old.user is not None:
                self.end(old.key, old, _endings.REPLACED)
        return successor

    def end(self, key: str, loaded: Stored | None, reason: str) -> None:
        switch = Switch.for_key(key, self._records)
        record = loaded if isinstance(loaded, Record) else None
        if switch:
            switch.end(key, record, reason)
        elif _keys.is_well_formed(key):
            _endings.end(_keys.session_id(key), record, reason)
            if record:
                _siblings.end(record, reason)

    def end_unless_renewed(self, stored: Stored) -> bool:
        """Returns false if the session may live on under another key."""
        session_id = _keys.session_id(stored.key)
        # The local replica may lack the renewal. If another one is unreachable, the logout wins.
        with contextlib.suppress(SojournError):
            if _endings.check_all_replicas(session_id):
                return False
        switch = Switch.for_key(stored.key, self._records)
        return switch.end_unless_renewed(stored.key) if switch else _endings.revoke(session_id, _endings.LOGOUT)

    def _switch(self, stored: PreviousRecord) -> Switch:
        switch = Switch.for_key(stored.key, self._records)
        if switch is None:
            raise ImproperlyConfigured("SOJOURN: PREVIOUS_ENGINE must generate keys of 32 characters from a-z and 0-9")
        return switch

    def _locate_replaced(self, old: PreviousRecord) -> Stored:
        try:
            return self._switch(old).locate(old)
        except (SessionGoneError, NotYetError):
            # An anonymous session may be replaced twice, as when a login form is submitted twice. A change of user
            # must still end the session's renewals.
            return old

    def _replace_previous(self, old: PreviousRecord, fields: Fields) -> Stored:
        successor = self.create(fields)
        try:
            self._switch(old).retire(old, successor.user)
        except (SessionGoneError, NotYetError):
            self.end(successor.key, successor, _endings.LOGOUT)
            raise
        return successor
