"""Renews a key within the previous engine, so that instances with the old code can read the new one, its *successor*.

Unlike a rotated key, a successor has its own record. It is issued only if no replica has a logout of the old key.
"""

from __future__ import annotations

import contextlib

from ..errors import SessionGoneError, SessionRotatedError, SojournError, UnavailableError
from . import _admission, _endings, _keys, _renewal_notes
from ._fields import Fields
from ._previous import PreviousRecord
from ._records import Record
from ._switch import AdoptionError, Switch


def renew(switch: Switch, old: Record | PreviousRecord, fields: Fields) -> Record | PreviousRecord:
    """Adopts and rotates the session, and moves it back if the switch time has not come.

    Revoking the old key immediately could hide a concurrent `Revoke`, because only the earlier tombstone remains.
    A rotation loses to every tombstone, and once all replicas have it, they reject the old key.
    """
    if isinstance(old, PreviousRecord):
        if old.renewal_proof is None:
            # An old node ignores a `Revoke` of this key anyway, and would apply earlier logouts to an adoption.
            return _replace(switch, old.key, create(switch, old, fields, asks_all_replicas=False))
        try:
            old = switch.locate_for_renewal(old, must_adopt=True)
        except AdoptionError:
            return _replace(switch, old.key, create(switch, old, fields))
    assert isinstance(old, Record), "the session has been adopted"
    rotated = switch.records.renew(old, fields)
    if not (old.is_adopted_early and switch.previous.is_in_use):
        return rotated
    try:
        successor = create(switch, old, fields)
    except (SessionGoneError, UnavailableError):
        # Every logout reaches the rotated key.
        return rotated
    return _replace(switch, rotated.key, successor)


def create(
    switch: Switch, old: Record | PreviousRecord, fields: Fields, *, asks_all_replicas: bool = True
) -> PreviousRecord:
    """Raises `SessionGoneError` if the login has ended. After a double click, a key has several successors."""
    successor = switch.previous.create(fields, old.renewal_proof)
    try:
        # This writes a note and then reads, and a logout revokes and then reads the notes, so one sees the other.
        if not _renewal_notes.add(switch.previous, old.key, successor.key):
            raise _endings.revoked_error(_endings.LOGOUT)
        if asks_all_replicas:
            _endings.check_all_replicas(_keys.session_id(old.key))
        _check_login(switch, old.key, successor.key)
        successor.renewal_proof = _admission.check(successor, switch.records.serializer)
    except SojournError:
        switch.previous.delete(successor.key)
        raise
    return successor


def restore(switch: Switch, old_key: str, successor: PreviousRecord) -> None:
    """Repeats a renewal's writes to the previous engine. A database rollback undoes them, but not the tombstone."""
    switch.previous.delete(old_key)
    if not _renewal_notes.add(switch.previous, old_key, successor.key):
        switch.end(successor.key, None, _endings.LOGOUT)
    elif switch.previous.add(successor.key, successor.fields, successor.proof):
        # This deletes the session again if it has ended since the renewal.
        with contextlib.suppress(SessionGoneError):
            switch.find(successor.key)


def _check_login(switch: Switch, key: str, own_successor: str) -> None:
    """Raises `SessionGoneError` if the login has ended under this key or a later one."""
    try:
        switch.find(key)
    except SessionRotatedError:
        return
    except SessionGoneError as error:
        if not _endings.was_renewed(error):
            raise
        successors = set(_renewal_notes.read(switch.previous, key)) - {own_successor}
        if not successors:
            raise
        for successor in successors:
            _check_login(switch, successor, own_successor)


def _replace(switch: Switch, key: str, successor: PreviousRecord) -> PreviousRecord:
    earliest = switch.revoke(key, _endings.RENEWED)
    if earliest != _endings.RENEWED:
        switch.previous.delete(successor.key)
        raise _endings.revoked_error(earliest)
    return successor
