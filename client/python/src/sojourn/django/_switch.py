"""Moves sessions from the previous engine to Sojourn. A session that Sojourn has, live or ended, is Sojourn's."""

from __future__ import annotations

import contextlib
import copy
import functools
import logging
from collections.abc import Iterator
from dataclasses import replace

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


class Switch:
    def __init__(self, previous: PreviousEngine, records: Records) -> None:
        self.previous = previous
        self.records = records

    @classmethod
    def for_key(cls, key: str, records: Records) -> Switch | None:
        """Returns `None` if no previous engine can have this key."""
        previous = get_options().previous
        return cls(previous, records) if previous and _keys.is_from_django(key) else None

    def find(self, key: str, *, must_adopt: bool = False) -> tuple[Record | PreviousRecord, Fields]:
        with self._deleting_if_ended(key):
            if adopted := self._read_adopted(key):
                return adopted
            loaded = self.previous.load(key)
            if loaded is not None and not _fields.have_expired(loaded.fields):
                if not self.previous.is_in_use:
                    return self._move(loaded)
                loaded.renewal_proof = _admission.check(loaded, self.records.serializer)
                return self._move(loaded) if must_adopt else (loaded, copy.deepcopy(loaded.fields))
        return self._read_moved(key)

    def may_have(self, key: str, user: str) -> bool:
        """Returns whether the previous engine has a session of this user under the key, or cannot rule that out."""
        try:
            loaded = self.previous.load(key)
        except PreviousEngineError:
            return True
        return loaded is not None and loaded.user == user

    def locate(self, loaded: PreviousRecord, *, must_adopt: bool = False) -> Record | PreviousRecord:
        """Follows a session that may have ended, moved or become due to move since the request loaded it."""
        current, _ = self.find(loaded.key, must_adopt=must_adopt)
        if isinstance(current, Record):
            return self._rebase(loaded, current)
        loaded.renewal_proof = current.renewal_proof
        return loaded

    def locate_for_renewal(self, loaded: PreviousRecord, *, must_adopt: bool = False) -> Record | PreviousRecord:
        """Also continues a session that a renewal in an unreachable region has adopted. The two records merge later."""
        try:
            return self.locate(loaded, must_adopt=must_adopt)
        except (AdoptionError, PreviousEngineError):
            raise
        except NotYetError:
            # Without a note, a logout at an old instance may have deleted the session.
            if not any(_renewal_notes.read(self.previous, loaded.key)):
                raise
        return self._rebase(loaded, self._adopt(loaded)[0])

    def refresh_proof(self, key: str) -> PreviousRecord | None:
        """Stores that the session has survived the logouts so far. An old instance's `cycle_key` copies that."""
        current, fields = self.find(key)
        if isinstance(current, Record) or current.renewal_proof is None:
            return None
        current.proof = current.renewal_proof
        self.save(current, fields)
        return current

    def save(self, loaded: PreviousRecord, fields: Fields) -> Record | PreviousRecord:
        """Saves in the previous engine. If it returns a `Record`, the caller must save the fields there."""
        # A newer proof would carry the login past the logouts since the load.
        saved = PreviousRecord(loaded.key, fields, loaded.proof)
        if self.previous.is_in_use and self._overwrite(saved):
            # These checks follow the write, because an adoption may have read the session just before it.
            with self._deleting_if_ended(loaded.key):
                if adopted := self._read_adopted(loaded.key):
                    return self._rebase(loaded, adopted[0])
                saved.renewal_proof = _admission.check(saved, self.records.serializer)
            if self.previous.is_in_use:
                return saved
        current = self.locate(loaded)
        if isinstance(current, PreviousRecord):
            raise PreviousEngineError("the previous session engine rejected a save")
        return current

    def retire(self, old: PreviousRecord, next_user: str | None) -> None:
        """Ends a session whose replacement exists. Raises `SessionGoneError` if that must not be used."""
        reason = self.revoke(old.key, _endings.REPLACED) if old.user is None else self._retire_login(old.key, next_user)
        if reason not in _endings.REPLACEMENTS:
            raise _endings.revoked_error(reason)

    def end(self, key: str, loaded: Record | None, reason: str) -> str:
        """Ends the session and its renewals. Returns the reason of the key's earliest revocation."""
        try:
            earliest = self.revoke(key, reason)
        except SessionRotatedError:
            _endings.end_renewed(_keys.session_id(key), loaded, reason)
            earliest = _endings.RENEWED
        # Closing the notes also waits for a renewal whose database transaction is still open.
        must_close = self.previous.is_in_use or earliest == _endings.RENEWED
        try:
            for successor in _renewal_notes.read(self.previous, key, close=must_close):
                self.end(successor, None, reason)
        except PreviousEngineError:
            # A logout must not report success while a renewed session may live on.
            if earliest == _endings.RENEWED:
                raise
        return earliest

    def end_unless_renewed(self, key: str) -> bool:
        """Returns false if another request has replaced the key."""
        try:
            return self.revoke(key, _endings.LOGOUT) not in _endings.REPLACEMENTS
        except SessionRotatedError:
            return False

    def revoke(self, key: str, reason: str) -> str:
        """Returns the reason of the earliest revocation, or raises `SessionRotatedError`.

        Leaves a tombstone, so that neither a stale save nor a concurrent adoption brings the session back.
        """
        is_deleted = not _keys.is_from_django(key) or self.previous.delete(key)
        try:
            return get_client().revoke(_keys.session_id(key), reason=reason).reason
        except SessionRotatedError:
            raise
        except SessionGoneError as error:
            if not _endings.has_record(error):
                self._end_at_old_node(key, reason, is_deleted)
        return reason

    def _overwrite(self, session: PreviousRecord) -> bool:
        """Returns false if the session no longer exists in the previous engine."""
        latest = self.previous.load(session.key)
        if latest is None or _admission.claims(latest) == _admission.claims(session):
            return self.previous.save(session)
        # No later load can apply an OIDC logout of the replaced claims, whether it precedes or overlaps the write.
        with self._deleting_if_ended(session.key):
            _admission.check(latest, self.records.serializer)
            is_saved = self.previous.save(session)
            _admission.check(latest, self.records.serializer)
        return is_saved

    def _retire_login(self, key: str, next_user: str | None) -> str:
        """A change of user logs the previous one out, even if a concurrent request has renewed the key."""
        try:
            self.find(key)
        except SessionGoneError as error:
            if next_user is not None or not _endings.was_replaced(error):
                self.end(key, None, _endings.REPLACED)
                raise
        except NotYetError:
            if next_user is not None:
                self.end(key, None, _endings.REPLACED)
                raise
        return self.end(key, None, _endings.REPLACED)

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
            self.previous.delete(key)
            raise

    def _read_adopted(self, key: str) -> tuple[Record, Fields] | None:
        try:
            return self.records.read(key)
        except (SessionNotFoundError, NotYetError) as error:
            # The session was adopted, and has expired since.
            if _endings.has_record(error):
                raise
            return None

    def _read_moved(self, key: str) -> tuple[Record, Fields]:
        """Reads a session that both stores have missed, because a parallel request may have just moved it."""
        try:
            return self.records.read(key)
        except (SessionNotFoundError, NotYetError) as error:
            is_rate_limited = isinstance(error, NotYetError) and "unasked_regions" not in error.metadata
            if is_rate_limited or _endings.has_record(error):
                raise
        # A node's lookup skips slow replicas, and its cached miss can predate the adoption.
        return self.records.read_all_replicas(key)

    def _move(self, loaded: PreviousRecord) -> tuple[Record, Fields]:
        adopted = self._adopt(loaded)
        with contextlib.suppress(PreviousEngineError):
            # An instance whose clock is behind may have saved since the first read, and seen no adoption yet.
            latest = self.previous.load(loaded.key)
            if latest is not None and latest.fields != loaded.fields:
                adopted = self._apply_late_save(loaded, latest.fields)
            self.previous.delete(loaded.key)
        return adopted

    def _adopt(self, session: PreviousRecord) -> tuple[Record, Fields]:
        try:
            return self.records.adopt(session, self.previous.switch_at)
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
        return replace(current, attributes=_fields.encode(loaded.fields, self.records.serializer))

    def _apply_late_save(self, adopted: PreviousRecord, latest: Fields) -> tuple[Record, Fields]:
        record, fields = self.records.read(adopted.key)
        if _fields.user(latest) != record.user:
            _endings.end(record.id, record, _endings.REPLACED)
            raise SessionGoneError("the session now belongs to another user")
        absent = object()
        for name in adopted.fields.keys() | latest.keys():
            # A field that has changed in Sojourn since the adoption is newer.
            if fields.get(name, absent) == adopted.fields.get(name, absent):
                fields[name] = latest.get(name, absent)
        fields = {name: value for name, value in fields.items() if value is not absent}
        self.records.update(record, fields)
        return record, fields


@functools.cache
def _warn_once_that_adoption_ended() -> None:
    _logger.warning("the absolute timeout has passed since SWITCH_AT, so no session is adopted: remove PREVIOUS_ENGINE")
