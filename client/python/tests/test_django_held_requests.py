"""Requests that loaded their session before a renewal or a logout, with and without a switch."""

from contextlib import nullcontext, suppress
from subprocess import CalledProcessError
from types import SimpleNamespace
from unittest import mock

import pytest
from asgiref.sync import async_to_sync
from browsing import new_user
from django.contrib import auth
from django.contrib.sessions.backends.base import UpdateError
from django.contrib.sessions.backends.db import SessionStore as Previous
from django.contrib.sessions.exceptions import SessionInterrupted
from django_site import User, change_password
from support import DEADLINE_S, cli
from switching import AFTER, BEFORE, USER, instance, write

from sojourn.django import SessionStore, end_all_sessions, erase_user

ENDINGS = {
    "logout": auth.logout,
    "global": lambda request: end_all_sessions(request.user),
    "erasure": lambda request: erase_user(request.user),
    "others": lambda request: end_all_sessions(request.user, keep=request.session),
}
LOGOUTS = {
    "logout": auth.logout,
    "clear": lambda request: (request.session.clear(), request.session.save()),
    "login": lambda request: auth.login(request, User(pk=new_user())),
    "set_user": lambda request: request.session.__setitem__(USER, str(new_user())),
}
before_the_switch = pytest.mark.parametrize("previous", ["db", "cache", "file"], indirect=True)


@pytest.fixture(autouse=True, params=[None, "db"])
def previous(request, database, namespace, tmp_path):
    options = {"PREVIOUS_ENGINE": f"django.contrib.sessions.backends.{request.param}", "PREVIOUS_TIMEOUT": DEADLINE_S}
    with (
        instance(BEFORE, NAMESPACE=namespace, **options) if request.param else nullcontext(),
        mock.patch("django.contrib.sessions.backends.file.SessionStore._storage_path", str(tmp_path), create=True),
    ):
        yield


@pytest.fixture
def user():
    return User(pk=new_user())


def hold(user, count):
    """Logs in, and returns requests that have all loaded that session."""
    login = SimpleNamespace(session=SessionStore(), META={})
    auth.login(login, user)
    key = write(login.session, is_verified=True)
    requests = [SimpleNamespace(session=SessionStore(key), user=user, META={}) for _ in range(count)]
    assert all(USER in request.session for request in requests)
    return requests


def is_logged_in(request):
    return USER in SessionStore(request.session.session_key)


def try_password_change(request):
    with suppress(SessionInterrupted, UpdateError):
        change_password(request, auth.update_session_auth_hash)
        request.session.save()


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_password_change_does_not_escape_a_logout_of_the_renewed_session(user, ending):
    owner, copied = hold(user, 2)
    owner.session.cycle_key()
    ENDINGS[ending](owner)
    try_password_change(copied)
    assert not is_logged_in(copied)


def test_a_logout_ends_both_clicks_of_a_password_change(user):
    late, *clicks = hold(user, 3)
    for click in clicks:
        try_password_change(click)
    auth.logout(late)
    assert not any(map(is_logged_in, clicks))


@pytest.mark.parametrize("logout", LOGOUTS)
def test_a_logout_follows_renewals(user, logout):
    owner, copied = hold(user, 2)
    copied.session.cycle_key()
    copied.session.cycle_key()
    LOGOUTS[logout](owner)
    assert not is_logged_in(copied)


@before_the_switch
@pytest.mark.parametrize("logout", ["logout", "clear"])
@pytest.mark.parametrize("is_renewed_before", [False, True])
def test_a_logout_follows_renewals_across_the_switch_time(user, logout, is_renewed_before):
    owner, copied = hold(user, 2)
    if is_renewed_before:
        copied.session.cycle_key()
    with instance(AFTER):
        copied.session.cycle_key()
        LOGOUTS[logout](owner)
        assert not is_logged_in(copied)


def test_a_hash_check_spares_the_renewed_session_until_a_logout(user):
    owner, overlapping = hold(user, 2)
    try_password_change(owner)
    assert auth.get_user(overlapping).is_anonymous
    assert is_logged_in(owner)
    auth.logout(overlapping)
    assert not is_logged_in(owner)


@pytest.mark.parametrize("first", [SessionStore.cycle_key, SessionStore.flush])
def test_other_devices_end_even_if_the_session_cannot_be_kept(user, first):
    owner, copied = hold(user, 2)
    (device,) = hold(user, 1)
    first(copied.session)
    ENDINGS["others"](owner)
    assert not any(map(is_logged_in, (owner, copied, device)))


@pytest.mark.parametrize("login", [auth.login, async_to_sync(auth.alogin)], ids=["sync", "async"])
@pytest.mark.parametrize("ending", ["global", "erasure"])
def test_a_login_after_a_logout_in_the_same_request_starts_an_empty_session(user, ending, login):
    owner, copied = hold(user, 2)
    ENDINGS[ending](owner)
    login(owner, user)
    assert "is_verified" not in SessionStore(write(owner.session))
    copied.session[USER] = str(user.pk)
    with pytest.raises(UpdateError):
        copied.session.save()
    assert [is_logged_in(owner), is_logged_in(copied)] == [True, False]


def test_a_login_succeeds_after_a_concurrent_renewal(user):
    owner, copied = hold(user, 2)
    copied.session.cycle_key()
    auth.login(owner, user)
    owner.session.save()
    assert is_logged_in(owner)


@pytest.mark.parametrize("previous", ["db"], indirect=True)
@pytest.mark.parametrize("clock", [BEFORE, AFTER], ids=["before", "after"])
@pytest.mark.parametrize("tool", ["shell", "cli"])
def test_an_operator_can_end_a_session_by_its_key(user, namespace, clock, tool):
    used, unused = (write(Previous(), **{USER: str(user.pk)}) for _ in range(2))
    with instance(clock):
        assert USER in SessionStore(used)
        for key in (used, unused):
            if tool == "shell":
                SessionStore().delete(key)
            else:
                # It reports "not found" for a session that has not moved.
                with suppress(CalledProcessError):
                    cli("session", "revoke", "--django", "--namespace", namespace, key)
            assert SessionStore(key).load() == Previous(key).load() == {}
