"""Lists, ends and erases the sessions of a Django user."""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING

from asgiref.sync import sync_to_async
from django.contrib.auth import SESSION_KEY as USER_FIELD
from django.contrib.sessions.exceptions import SessionInterrupted

from ..errors import InvalidRequestError, NotYetError, SessionGoneError, SojournError, UnavailableError
from ..models import ErasureReceipt, Receipt, SessionSummary, Wait
from . import _keys, _requests
from ._browser import Browser
from ._records import Records
from ._settings import get_client, get_options
from ._store import SessionStore
from ._switch import Switch

if TYPE_CHECKING:
    from django.contrib.sessions.backends.base import SessionBase
    from django.db.models import Model


def _principal(user: Model) -> str:
    if user.pk is None:
        raise InvalidRequestError("an anonymous or unsaved user has no sessions")
    # `django.contrib.auth.login` stores the same value in the session.
    return user._meta.pk.value_to_string(user)


def list_sessions(user: Model) -> list[SessionSummary]:
    """Lists a user's sessions, newest login first."""
    return get_client().list_sessions(_principal(user))


def end_all_sessions(user: Model, *, keep: SessionBase | None = None, wait: Wait | None = None) -> Receipt:
    """Logs a user out in every region. Pass `request.session` as `keep` to exempt the current session.

    If that session has ended, or another request has renewed its key, no session is kept.
    """
    principal = _principal(user)
    if isinstance(keep, SessionStore):
        # A failed renewal must not prevent the logout.
        with contextlib.suppress(SojournError, SessionInterrupted):
            keep._restore_rolled_back_renewals()
            _renew_if_partitioned(keep)
    if keep is not None and keep.session_key:
        # Whoever renewed the key may hold a stolen copy of the cookie, so the renewed session is not kept instead.
        with contextlib.suppress(SessionGoneError, NotYetError):
            receipt = _end_others(principal, keep, keep.session_key, wait)
            if isinstance(keep, SessionStore) and keep._stored is not None:
                # Otherwise this logout would end the siblings of later double clicks, and an old instance's renewal.
                with contextlib.suppress(SojournError):
                    keep._storage.refresh_proof(keep._stored)
            return receipt
    return get_client().end_all_sessions(principal, wait=wait)


def _end_others(principal: str, keep: SessionBase, key: str, wait: Wait | None) -> Receipt:
    log_out = functools.partial(get_client().end_all_sessions, principal, keep=_keys.session_id(key), wait=wait)
    switch = Switch.for_key(key, Records(keep, Browser()))
    if switch and switch.may_have(key, principal):
        try:
            return log_out(keep_may_be_in_previous_store=True)
        except InvalidRequestError as error:
            if not _requests.is_unknown_field(error):
                raise
        # An old node can keep only a session that it has.
        switch.find(key, must_adopt=True)
    return log_out()


def _renew_if_partitioned(session: SessionStore) -> None:
    """An unreachable region may have renewed a copy of the cookie. That key would replace this one, and be kept."""
    if session.session_key is None or not session._browser.is_awaiting_response:
        return
    session_id = _keys.session_id(session.session_key)
    try:
        get_client().get(session_id, consistency="all", causal_token="", timeout=get_options().causal_wait)
    except UnavailableError:
        if USER_FIELD in session:
            session.cycle_key()


def erase_user(user: Model) -> ErasureReceipt:
    """Erases a user's data from Sojourn. Call it before `user.delete()`, which clears the primary key."""
    return get_client().erase_principal(_principal(user))


alist_sessions = sync_to_async(list_sessions)
aend_all_sessions = sync_to_async(end_all_sessions)
aerase_user = sync_to_async(erase_user)
