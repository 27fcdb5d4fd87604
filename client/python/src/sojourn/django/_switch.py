"""Moves sessions from the previous engine to Sojourn. A session that Sojourn has, live or ended, is Sojourn's."""

from __future__ import annotations

import contextlib
import copy
import enum
import functools
import logging
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timezone

from ..errors import (
    InvalidRequestError,
    NamespaceFullError,
    NotYetError,
    SessionGoneError,
    SessionNotFoundError,
    SessionRotatedError,
)
from . import _admission, _endings, _fields, _keys, _renewal_notes
from ._fields import Fields
from ._previous import PreviousEngine, PreviousEngineError, PreviousRecord
from ._records import Record, Records
from ._settings import get_client, get_options

_logger = logging.getLogger("sojourn.django")


class AdoptionError(NotYetError):
    """Sojourn rejects the session, which stays in the previous engine until an operator removes the cause."""


class _Absence(enum.Enum):
    """Where Sojourn lacks a session."""

    EVERYWHERE = enum.auto()
    IN_REACHABLE_REGIONS = enum.auto()


class Switch:
    def __init__(self, previous: PreviousEngine, records: Records) -> None:
        self._previous = previous
        self._records = records

    @classmethod
    def for_key(cls, key: str, records: Records) -> Switch | None:
        """Returns `None` if no previous engine can have this key."""
        previous = get_options().previous
        return cls(previous, records) if previous and _keys.is_from_django(key) else None

    def find(
        self, key: str, *, must_adopt: bool = False, is_renewal: bool = False
    ) -> tuple[Record | PreviousRecord, Fields]:
        with self._deleting_if_ended(key):
            adopted = self._read_adopted(key)
            if not isinstance(adopted, _Absence):
                return adopted
            # A new key in the previous engine would escape a revocation in an unreachable region. A rotation cannot.
            must_adopt |= is_renewal and adopted is _Absence.IN_REACHABLE_REGIONS
            loaded = self._previous.load(key)
            if loaded is not None and not _fields.have_expired(loaded.fields):
                if must_adopt or not self._previous.is_in_use:
                    return self._move(loaded)
                _admission.check(loaded, self._records.serializer)
                return loaded, copy.deepcopy(loaded.fields)
        # A parallel request may have just moved the session.
        return self._records.read(key)

    def may_have(self, key: str, user: str) -> bool:
        """Returns whether the previous engine has a session of this user under the key, or cannot rule that out."""
        try:
            loaded = self._previous.load(key)
        except PreviousEngineError:
            return True
        return loaded is not None and loaded.user == user

    def locate(self, loaded: PreviousRecord, *, is_renewal: bool = False) -> Record | PreviousRecord:
        """Follows a session that may have ended, moved or become due to move since the request loaded it."""
        current, _ = self.find(loaded.key, is_renewal=is_renewal)
        return self._rebase(loaded, current) if isinstance(current, Record) else loaded

    def save(self, loaded: PreviousRecord, fields: Fields) -> Record | PreviousRecord:
        """Saves in the previous engine. If it returns a `Record`, the caller must save the fields there."""
        # A newer proof would carry the login past the logouts since the load.
        saved = PreviousRecord(loaded.key, fields, loaded.proof)
        if self._previous.is_in_use and self._previous.save(saved):
            # These checks follow the write, because an adoption may have read the session just before it.
            with self._deleting_if_ended(loaded.key):
                adopted = self._read_adopted(loaded.key)
                if not isinstance(adopted, _Absence):
                    return self._rebase(loaded, adopted[0])
                _admission.check(saved, self._records.serializer)
            if self._previous.is_in_use:
                return saved
        current = self.locate(loaded)
        if isinstance(current, PreviousRecord):
            raise PreviousEngineError("the previous session engine rejected a save")
        return current

    def retire(self, old: PreviousRecord, successor: Record | PreviousRecord) -> None:
        """Ends a session whose successor exists. Raises `SessionGoneError` if the successor must not be used."""
        if old.user is None:
            reason = self._revoke(old.key, _endings.REPLACED)
        elif old.user == successor.user:
            reason = self._retire_renewed(old.key, successor.key)
        else:
            reason = self._retire_login(old.key, successor.user)
        if reason != _endings.REPLACED:
            raise _endings.revoked_error(reason)

    def end(self, key: str, loaded: Record | None, reason: str) -> str:
        """Ends the session and its renewals. Returns the reason of the key's earliest revocation."""
        earliest, successor = self._end_key(key, loaded, reason)
        while successor and _keys.is_from_django(successor):
            _, successor = self._end_key(successor, None, reason)
        if successor:
            _endings.end(successor, None, reason)
        return earliest

    def end_unless_renewed(self, key: str) -> bool:
        """Returns false if another request has replaced the key."""
        try:
            return self._revoke(key, _endings.LOGOUT) != _endings.REPLACED
        except SessionRotatedError:
            return False

    def _retire_renewed(self, key: str, successor: str) -> str:
        # This check follows the creation of the successor, so a logout cannot slip between the two.
        self.find(key)
        # The note precedes the revocation, so a logout that finds the key replaced also finds the note.
        winner = _renewal_notes.claim(self._previous, key, successor)
        reason = self._revoke(key, _endings.REPLACED)
        if winner != successor:
            raise _endings.revoked_error(reason if winner else _endings.LOGOUT)
        return reason

    def _retire_login(self, key: str, next_user: str | None) -> str:
        """A change of user logs the previous one out, even if a concurrent request has renewed the key."""
        try:
            self.find(key)
        except SessionGoneError as error:
            if next_user is not None or not _endings.was_replaced(error):
                self.end(key, None, _endings.REPLACED)
                raise
        return self.end(key, None, _endings.REPLACED)

    def _end_key(self, key: str, loaded: Record | None, reason: str) -> tuple[str, str | None]:
        """Returns the reason of the earliest revocation, and the key's successor."""
        try:
            reason = self._revoke(key, reason)
        except SessionRotatedError:
            _endings.end_renewed(_keys.session_id(key), loaded, reason)
        try:
            if self._previous.is_in_use:
                # The claim also stops a renewal in a region that the tombstone has not reached.
                return reason, _renewal_notes.claim(self._previous, key, None)
            return reason, _renewal_notes.read(self._previous, key)
        except PreviousEngineError:
            # A logout must not report success while a renewed session may live on.
            if reason == _endings.REPLACED:
                raise
            return reason, None

    def _revoke(self, key: str, reason: str) -> str:
        """Returns the reason of the earliest revocation, or raises `SessionRotatedError`.

        Leaves a tombstone, so that neither a stale save nor a concurrent adoption brings the session back.
        """
        is_deleted = self._previous.delete(key)
        try:
            return get_client().revoke(_keys.session_id(key), reason=reason).reason
        except SessionRotatedError:
            raise
        except SessionGoneError as error:
            if not _endings.has_record(error):
                self._end_at_old_node(key, reason, is_deleted)
        return reason

    def _end_at_old_node(self, key: str, reason: str, is_deleted: bool) -> None:
        """Such a node writes a tombstone only for a session that it has."""
        try:
            self._adopt(PreviousRecord(key, {}, None))
        except AdoptionError:
            if not is_deleted:
                raise
        except (SessionGoneError, NotYetError):
            # The session has ended, or looks idle in this region.
            pass
        finally:
            _endings.end(_keys.session_id(key), None, reason)

    @contextlib.contextmanager
    def _deleting_if_ended(self, key: str) -> Iterator[None]:
        """A rollback would otherwise revive a session that the site has rejected."""
        try:
            yield
        except SessionGoneError:
            self._previous.delete(key)
            raise

    def _read_adopted(self, key: str) -> tuple[Record, Fields] | _Absence:
        try:
            return self._records.read(key)
        except (SessionNotFoundError, NotYetError) as error:
            # The session was adopted, and has expired since.
            if _endings.has_record(error):
                raise
            return _Absence.IN_REACHABLE_REGIONS if "unasked_regions" in error.metadata else _Absence.EVERYWHERE

    def _move(self, loaded: PreviousRecord) -> tuple[Record, Fields]:
        adopted = self._adopt(loaded)
        with contextlib.suppress(PreviousEngineError):
            # An instance whose clock is behind may have saved since the first read, and seen no adoption yet.
            latest = self._previous.load(loaded.key)
            if latest is not None and latest.fields != loaded.fields:
                adopted = self._apply_late_save(loaded, latest.fields)
            self._previous.delete(loaded.key)
        return adopted

    def _adopt(self, session: PreviousRecord) -> tuple[Record, Fields]:
        try:
            return self._records.adopt(session, min(self._previous.switch_at, datetime.now(timezone.utc)))
        except SessionGoneError as error:
            if "adoption_ended_at_ms" in error.metadata:
                _warn_once_that_adoption_ended()
            raise
        except (InvalidRequestError, NamespaceFullError) as error:
            message = f"cannot adopt a session from the previous engine: {error}"
            _logger.error(message)
            raise AdoptionError(message) from error

    def _rebase(self, loaded: PreviousRecord, current: Record) -> Record:
        """Returns a record whose next update writes only what this request has changed."""
        if current.user != loaded.user:
            raise SessionGoneError("the session now belongs to another user")
        return replace(current, attributes=_fields.encode(loaded.fields, self._records.serializer))

    def _apply_late_save(self, adopted: PreviousRecord, latest: Fields) -> tuple[Record, Fields]:
        record, fields = self._records.read(adopted.key)
        if _fields.user(latest) != record.user:
            _endings.end(record.id, record, _endings.REPLACED)
            raise SessionGoneError("the session now belongs to another user")
        absent = object()
        for name in adopted.fields.keys() | latest.keys():
            # A field that has changed in Sojourn since the adoption is newer.
            if fields.get(name, absent) == adopted.fields.get(name, absent):
                fields[name] = latest.get(name, absent)
        fields = {name: value for name, value in fields.items() if value is not absent}
        self._records.update(record, fields)
        return record, fields


@functools.cache
def _warn_once_that_adoption_ended() -> None:
    _logger.warning("the absolute timeout has passed since SWITCH_AT, so no session is adopted: remove PREVIOUS_ENGINE")
