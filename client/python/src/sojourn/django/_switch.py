"""Moves sessions from the previous engine to Sojourn. A session that Sojourn has, live or ended, is Sojourn's."""

from __future__ import annotations

import contextlib
import copy
import functools
import logging
from dataclasses import replace
from datetime import datetime, timezone

from ..errors import (
    InvalidRequestError,
    NamespaceFullError,
    NotYetError,
    SessionGoneError,
    SessionNotFoundError,
)
from . import _endings, _fields, _keys
from ._fields import Fields
from ._previous import PreviousEngine, PreviousEngineError
from ._records import Record, Records
from ._settings import get_options

_logger = logging.getLogger("sojourn.django")


class AdoptionError(NotYetError):
    """Sojourn rejects the session, which stays in the previous engine until an operator removes the cause."""


class PreviousRecord:
    """A session in the previous engine, as this request last read or wrote it."""

    def __init__(self, key: str, fields: Fields) -> None:
        self.key = key
        self.fields = copy.deepcopy(fields)
        self.user = _fields.user(fields)


class Switch:
    def __init__(self, previous: PreviousEngine, records: Records) -> None:
        self._previous = previous
        self._records = records

    @classmethod
    def for_key(cls, key: str, records: Records) -> Switch | None:
        """Returns `None` if no previous engine can have this key."""
        previous = get_options().previous
        return cls(previous, records) if previous and _keys.is_from_django(key) else None

    def find(self, key: str, *, must_adopt: bool = False) -> tuple[Record | PreviousRecord, Fields]:
        if adopted := self._read_adopted(key):
            return adopted
        fields = self._previous.load(key)
        if fields is None or _fields.have_expired(fields):
            # A parallel request may have just moved the session.
            return self._records.read(key)
        if self._previous.is_in_use and not must_adopt:
            return PreviousRecord(key, fields), fields
        adopted = self._adopt(key, fields)
        with contextlib.suppress(PreviousEngineError):
            # An instance whose clock is behind may have saved since the first read, and seen no adoption yet.
            latest = self._previous.load(key)
            if latest is not None and latest != fields:
                adopted = self._apply_late_save(PreviousRecord(key, fields), latest)
            self._previous.delete(key)
        return adopted

    def locate(self, loaded: PreviousRecord) -> Record | PreviousRecord:
        """Follows a session that may have moved, or become due to move, since the request loaded it."""
        current, _ = self.find(loaded.key)
        return self._rebase(loaded, current) if isinstance(current, Record) else loaded

    def save(self, loaded: PreviousRecord, fields: Fields) -> Record | PreviousRecord:
        """Saves in the previous engine. If it returns a `Record`, the caller must save the fields there."""
        if self._previous.is_in_use and self._previous.save(loaded.key, fields):
            # These checks follow the write, because an adoption may have read the session just before it.
            if adopted := self._read_adopted(loaded.key):
                return self._rebase(loaded, adopted[0], fields)
            if self._previous.is_in_use:
                return PreviousRecord(loaded.key, fields)
        current, _ = self.find(loaded.key)
        if isinstance(current, PreviousRecord):
            raise PreviousEngineError("the previous session engine rejected a save")
        return self._rebase(loaded, current, fields)

    def end(self, key: str, loaded: Record | None, reason: str) -> None:
        """Leaves a tombstone, so that neither a stale save nor a concurrent adoption brings the session back."""
        is_deleted = self._previous.delete(key)
        try:
            if loaded is None:
                with contextlib.suppress(SessionGoneError):
                    self._adopt(key, {})
        except AdoptionError:
            if not is_deleted:
                raise
        except NotYetError:
            # The session was adopted, and looks idle in this region.
            pass
        finally:
            _endings.end(_keys.session_id(key), loaded, reason)

    def _read_adopted(self, key: str) -> tuple[Record, Fields] | None:
        try:
            return self._records.read(key)
        except (SessionNotFoundError, NotYetError) as error:
            # The session was adopted, and has expired since.
            if "id_taken_until_ms" in error.metadata:
                raise
        return None

    def _adopt(self, key: str, fields: Fields) -> tuple[Record, Fields]:
        try:
            return self._records.adopt(key, fields, min(self._previous.switch_at, datetime.now(timezone.utc)))
        except SessionGoneError as error:
            if "adoption_ended_at_ms" in error.metadata:
                _warn_once_that_adoption_ended()
            raise
        except (InvalidRequestError, NamespaceFullError) as error:
            message = f"cannot adopt a session from the previous engine: {error}"
            _logger.error(message)
            raise AdoptionError(message) from error

    def _rebase(self, loaded: PreviousRecord, current: Record, saved: Fields | None = None) -> Record:
        """Returns a record whose next update writes only what this request has changed."""
        if current.user != loaded.user and (saved is None or current.user != _fields.user(saved)):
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
