"""The session store. Its async methods run the sync ones in a thread, as those of Django's own engines do."""

from __future__ import annotations

import contextlib
import inspect
import logging
import sys
from collections.abc import Callable
from typing import Any

from asgiref.sync import sync_to_async
from django.contrib.auth import SESSION_KEY as USER_FIELD
from django.contrib.auth import aget_user, alogin, get_user, login
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.contrib.sessions.exceptions import SessionInterrupted

from ..errors import NotYetError, SessionAlreadyRotatedError, SessionGoneError, SessionNotFoundError, SojournError
from . import _endings, _fields
from ._browser import Browser
from ._endings import LOGOUT, REPLACED
from ._fields import Fields
from ._previous import PreviousRecord
from ._records import Record
from ._settings import get_options
from ._storage import Storage, Stored, keeps_login

_INTERRUPTED = "The request's session ended before the request completed, for example through a concurrent logout."
_logger = logging.getLogger("sojourn.django")
# These renew or flush a session whose password hash is outdated.
_HASH_CHECKS = (get_user, aget_user)


def _is_called_by(*functions: Callable[..., Any]) -> bool:
    """Returns whether one of these functions of Django called the current method."""
    # Django passes no argument and sends no signal that would distinguish this call from a view's own.
    frame = sys._getframe(1)
    method = frame.f_code.co_name
    # Skip the overrides of subclasses.
    while frame.f_code.co_name == method and frame.f_back:
        frame = frame.f_back
    return any(frame.f_code is inspect.unwrap(function).__code__ for function in functions)


def _browser_property(name: str) -> Any:
    return property(
        lambda store: getattr(store._browser, name), lambda store, value: setattr(store._browser, name, value)
    )


class SessionStore(SessionBase):
    """Stores each field as an attribute, and saves only the fields that this request changed."""

    _session: Fields
    # For a site's own session middleware.
    device = _browser_property("device")
    has_cookie = _browser_property("is_receiving_cookie")
    needs_cookie_renewal = _browser_property("needs_cookie_renewal")
    was_ended_by_other_request = _browser_property("was_ended_by_other_request")

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        self._browser = Browser()
        self._stored: Stored | None = None
        # The keys that this object has deleted or replaced.
        self._ended_keys: set[str] = set()
        # A session that a hash check has left alive, and that a logout in this request must still end.
        self._spared: Stored | None = None
        self._was_cleared = False
        # Whether this request has logged a user in, and so has more than a cookie.
        self._has_credentials = False
        # Whether a concurrent request is known to have replaced the key.
        self._has_lost_key = False

    @property
    def causal_token(self) -> str | None:
        """Covers what this request has read and written."""
        return self._stored.causal_token if isinstance(self._stored, Record) else self._browser.causal_token

    @causal_token.setter
    def causal_token(self, token: str | None) -> None:
        self._browser.causal_token = token

    @property
    def _storage(self) -> Storage:
        # Keeping it would form a reference cycle, and leave each session to the garbage collector.
        return Storage(self, self._browser)

    def __setitem__(self, key: str, value: Any) -> None:
        if key == USER_FIELD:
            self._set_user(value, _is_called_by(login))
        else:
            super().__setitem__(key, value)

    async def aset(self, key: str, value: Any) -> None:
        if key == USER_FIELD:
            await sync_to_async(self._set_user)(value, _is_called_by(alogin))
        else:
            await super().aset(key, value)

    def clear(self) -> None:
        super().clear()
        self._was_cleared = True

    def load(self) -> Fields:
        self._browser.causal_token = self.causal_token
        found = self._find_own() or self._find_interim()
        self._stored, fields = found or (None, {})
        self._session_key = self._stored.key if self._stored else None
        return fields

    def exists(self, session_key: str | None) -> bool:
        is_own = session_key == self.session_key
        try:
            (self._storage if is_own else Storage(self, Browser())).find(session_key or "")
        except SessionGoneError:
            return False
        except NotYetError:
            # Raising would block the login with django-allauth, which checks the user's other sessions. A view that
            # checks its own session calls `create` next, so load it to protect the cookie.
            if is_own:
                self.keys()
            return is_own and self._stored is not None
        return True

    def create(self) -> None:
        self.accessed = True
        self._session_cache: Fields = getattr(self, "_session_cache", {})
        self._remember(self._storage.create(self._session_cache))

    def save(self, must_create: bool = False) -> None:
        if must_create and self.session_key is not None:
            raise CreateError("Sojourn generates session keys, so a session cannot be created with a given key.")
        if self.session_key in self._ended_keys:
            raise UpdateError
        fields = self._loaded_fields()
        self._end_unreachable_if_cleared()
        if self._stored is None:
            self.create()
            return
        try:
            self._remember(self._storage.save(self._stored, fields))
        except SessionGoneError as error:
            raise UpdateError from error

    def cycle_key(self) -> None:
        # The hash check only moves the hash to a new SECRET_KEY. No privilege changes, and a new key would log out
        # every parallel request.
        if not _is_called_by(*_HASH_CHECKS):
            self._change_key()

    async def acycle_key(self) -> None:
        if not _is_called_by(*_HASH_CHECKS):
            await sync_to_async(self.cycle_key)()

    def delete(self, session_key: str | None = None) -> None:
        if session_key not in (None, self.session_key):
            self._end(session_key, None)
            return
        self._end_unreachable(LOGOUT)
        self._end(self.session_key, self._stored)
        self._end(self._browser.interim_key, None)
        self._stored = None

    def flush(self) -> None:
        self._flush(_is_called_by(*_HASH_CHECKS))

    async def aflush(self) -> None:
        await sync_to_async(self._flush)(_is_called_by(*_HASH_CHECKS))

    @classmethod
    def clear_expired(cls) -> None:
        """Clears only the previous engine, because nodes delete expired sessions."""
        if previous := get_options().previous:
            previous.store_class.clear_expired()

    def _set_user(self, value: Any, is_login: bool) -> None:
        if is_login and USER_FIELD in self:
            self._check_before_reuse()
        super().__setitem__(USER_FIELD, value)
        user = _fields.user(self._session)
        self._has_credentials = user is not None
        # Replace the session now, so that receivers of `user_logged_in` see its final key.
        if self._has_lost_key or user != (self._stored.user if self._stored else None):
            self.cycle_key()

    def _check_before_reuse(self) -> None:
        """Django's `login` reuses the same user's session, which may have ended since this request loaded it."""
        if self._stored is None:
            return
        try:
            self._storage.find(self._stored.key)
        except NotYetError:
            if isinstance(self._stored, PreviousRecord):
                # No reachable store could save the login.
                self._browser.unreachable_key = self._stored.key
                self._start_over()
        except SessionGoneError as error:
            if _endings.was_replaced(error):
                self._has_lost_key = True
            else:
                # The fields ended with the session.
                self._start_over()

    def _start_over(self) -> None:
        self._session_cache = {}
        self._session_key = None
        self._stored = None

    def _find_own(self) -> tuple[Stored, Fields] | None:
        key = self.session_key
        if key is None or key in self._ended_keys:
            return None
        try:
            return self._storage.find(key)
        except NotYetError:
            if self._stored is not None:
                raise
            self._browser.unreachable_key = key
        except SessionGoneError as error:
            self._browser.was_ended_by_other_request = _endings.was_ended_by_request(error)
            self._browser.overlaps_key_change = _endings.was_just_replaced(error, self._browser.request_started_at)
            if self._stored is not None and not isinstance(error, SessionNotFoundError):
                # Otherwise the next save would copy the ended login to a new session.
                self._session_cache = {}
        return None

    def _find_interim(self) -> tuple[Stored, Fields] | None:
        key = self._browser.interim_key
        if key and key != self.session_key and key not in self._ended_keys:
            with contextlib.suppress(SessionGoneError, NotYetError):
                return self._storage.find(key)
        return None

    def _loaded_fields(self) -> Fields:
        self._restore_rolled_back_renewals()
        fields = self._session
        if self.session_key is None:
            # Some sites reset `_session_key` to get a new session.
            self._stored = None
        elif self._stored is None:
            # `clear` skips the load, but only fields that were read can be removed.
            self.load()
        return fields

    def _restore_rolled_back_renewals(self) -> None:
        if self._browser.uncommitted_successors:
            self._storage.restore_rolled_back_renewals()

    def _remember(self, stored: Stored) -> None:
        self._stored = stored
        if stored.key != self.session_key:
            self._session_key = stored.key
            self._has_lost_key = False
            self.modified = True
        if isinstance(stored, PreviousRecord):
            self._browser.needs_cookie_renewal = True
        if stored.user is not None:
            self._take_over_cookie()

    def _change_key(self) -> None:
        fields = self._loaded_fields()
        old = self._stored
        if old is None:
            self.create()
        else:
            try:
                if keeps_login(old, fields):
                    self._renew(old, fields)
                else:
                    self._remember(self._storage.replace(old, fields))
                    self._ended_keys.add(old.key)
            except (SessionGoneError, SessionAlreadyRotatedError) as error:
                self._handle_ended_key(old, fields, error)
        # For a site with its own authentication, this call is the only sign of a login.
        self._take_over_cookie()

    def _renew(self, old: Stored, fields: Fields) -> None:
        renewed = self._storage.renew(old, fields)
        self._continue_login(old, renewed)
        if isinstance(renewed, Record):
            self._storage.save(renewed, fields)

    def _continue_login(self, old: Stored, renewed: Stored) -> None:
        if self._browser.continued_key == self.session_key:
            self._browser.continued_key = renewed.key
        if isinstance(renewed, PreviousRecord):
            self._storage.track_until_commit(old.key, renewed)
        self._remember(renewed)
        self._ended_keys.add(old.key)

    def _handle_ended_key(self, old: Stored, fields: Fields, error: SojournError) -> None:
        """Finishes a `cycle_key` that lost a race with a logout, or with another renewal as in a double click."""
        if not _endings.was_replaced(error):
            # Otherwise the middleware would save the fields, or send the ended session's cookie.
            self.modified = False
            raise SessionInterrupted(_INTERRUPTED) from error
        if self._has_credentials:
            self._ended_keys.add(old.key)
            self.create()
        elif keeps_login(old, fields) and (sibling := self._storage.create_sibling(old, fields)):
            self._continue_login(old, sibling)
        else:
            # A login may follow `cycle_key`, so `_set_user` tries again.
            self._has_lost_key = True

    def _take_over_cookie(self) -> None:
        """Ends the unreachable session that a login replaces. The login succeeds in any case."""
        try:
            self._end_unreachable(REPLACED)
        except SojournError as error:
            _logger.warning("cannot end the unreachable session that a login replaces: %s", error)
            self._browser.unreachable_key = None

    def _end_unreachable_if_cleared(self) -> None:
        """Some sites log out with `clear`."""
        if self._was_cleared:
            self._end_unreachable(LOGOUT)

    def _end_unreachable(self, reason: str) -> None:
        self._end(self._browser.unreachable_key, None, reason)
        self._browser.unreachable_key = None

    def _end(self, key: str | None, loaded: Stored | None, reason: str = LOGOUT) -> None:
        # Deleting the old key after one's own `cycle_key` is a cleanup, and must not end the renewed session.
        if key is not None and key not in self._ended_keys:
            self._storage.end(key, loaded, reason)
            self._ended_keys.add(key)

    def _flush(self, is_hash_check: bool) -> None:
        # Revoke first: if that fails, the request must not look like a completed logout.
        if self._spared is not None:
            self._storage.end(self._spared.key, self._spared, LOGOUT)
            self._spared = None
        if not is_hash_check or self._stored is None:
            self.delete()
        elif not self._storage.end_unless_renewed(self._stored):
            # This request overlaps the password change. Django checks the renewed session's hash at its next use.
            self._spared = self._stored
        self.clear()
        self._session_key = None
        self._stored = None
        self._browser.causal_token = None
        self._browser.was_ended_by_other_request = self._browser.overlaps_key_change = self._spared is not None
