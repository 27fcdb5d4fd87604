"""Every kind of logout, for sessions that are still in the previous engine."""

import json
from unittest import mock

import pytest
from browsing import new_user
from django.contrib.sessions.backends.base import UpdateError
from django.contrib.sessions.backends.db import SessionStore as Previous
from django.contrib.sessions.exceptions import SessionInterrupted
from django.test import Client, override_settings
from django_site import User
from support import DEADLINE_S, US, eventually, log_out_at_provider, partition
from switching import AFTER, BEFORE, USER, browser_with, instance, visit, write

import sojourn
from sojourn import django as engine
from sojourn.django import SessionStore, _endings, _keys, get_client
from sojourn.django._records import Records

LOGOUTS = {
    "global": lambda user, keys: engine.end_all_sessions(User(pk=user)),
    "erasure": lambda user, keys: engine.erase_user(User(pk=user)),
    "oidc": lambda user, keys: log_out_at_provider(user),
    "revoke": lambda user, keys: [_endings.revoke(_keys.session_id(key), "logout") for key in keys],
    "namespace": lambda user, keys: get_client().end_namespace(),
}


@pytest.fixture(autouse=True)
def before_the_switch(database, namespace):
    with (
        override_settings(ALLOWED_HOSTS=["testserver"]),
        instance(BEFORE, PREVIOUS_ENGINE=Previous.__module__, PREVIOUS_TIMEOUT=DEADLINE_S, NAMESPACE=namespace),
    ):
        yield


@pytest.fixture(params=LOGOUTS)
def log_out(request, namespace):
    # Other tests log out the provider's namespace, so only sessions with a proof are valid there.
    with instance(BEFORE, NAMESPACE="shop" if request.param == "oidc" else namespace):
        yield LOGOUTS[request.param]


@pytest.fixture
def user():
    return str(new_user())


def log_in(user):
    client = Client()
    visit(client, ["login", user], ["set", "oidc_sid", user])
    return client.cookies["sessionid"].value


def log_in_at_old_instance(user):
    return write(Previous(), **{USER: user, "oidc_sid": user})


def user_of(key, clock=BEFORE):
    with instance(clock):
        return SessionStore(key).get(USER)


def test_a_logout_ends_earlier_sessions_in_every_phase_and_spares_later_ones(log_out, user):
    earlier = {make(user): clock for make in (log_in, log_in_at_old_instance) for clock in (BEFORE, AFTER)}
    saving, renewing, unused = (SessionStore(log_in(user)) for _ in range(3))
    assert saving[USER] == renewing[USER] == user
    keys = [*earlier, saving.session_key, renewing.session_key, unused.session_key]
    log_out(user, keys)
    later = log_in(user)
    anonymous = write(SessionStore(), a=1)

    assert [user_of(key, clock) for key, clock in earlier.items()] == [None] * 4
    with pytest.raises(UpdateError):
        write(saving, a=1)
    with pytest.raises(SessionInterrupted):
        renewing.cycle_key()
    assert list(filter(Previous().exists, keys)) == [unused.session_key]
    assert engine.sweep_previous_sessions([*keys, later]) == engine.SweepResult(kept=1, deleted=1)
    assert not Previous().exists(unused.session_key)

    write(SessionStore(later), a=1)
    write(Previous(later), b=1)
    for clock in (BEFORE, AFTER, AFTER):
        assert user_of(later, clock) == user
        with instance(clock):
            assert SessionStore(anonymous).load() == {"a": 1}


def test_a_login_after_a_global_logout_survives_the_switch(user):
    engine.end_all_sessions(User(pk=user))
    assert user_of(log_in(user), AFTER) == user


def test_a_rollback_does_not_revive_a_rejected_adoption(user):
    key = log_in_at_old_instance(user)
    engine.end_all_sessions(User(pk=user))
    assert user_of(key, AFTER) is None
    assert Previous(key).load() == {}


def test_a_logout_in_the_middle_of_a_renewal_interrupts_it(log_out, user):
    key = log_in(user)
    # By the time of `create`, nodes reject a `Revoke` of the old key.
    owner, name = (Records, "renew") if log_out is LOGOUTS["revoke"] else (Previous, "create")
    step = getattr(owner, name)

    def log_out_first(*arguments):
        log_out(user, [key])
        return step(*arguments)

    with mock.patch.object(owner, name, log_out_first), pytest.raises(SessionInterrupted):
        SessionStore(key).cycle_key()
    assert user not in [row.get_decoded().get(USER) for row in Previous.get_model_class().objects.all()]


def test_a_renewal_ends_with_a_logout_across_a_partition(log_out, user):
    session = SessionStore(log_in(user))
    with partition():
        log_out(user, [session.session_key])
        with instance(BEFORE, URL=US):
            session.cycle_key()
            assert user_of(session.session_key) == user
    eventually(lambda: user_of(session.session_key) is None)


@pytest.mark.parametrize("clock", [BEFORE, AFTER], ids=["before", "after"])
def test_logging_out_other_devices_keeps_only_the_latest_caller(user, clock):
    first = log_in_at_old_instance(user)
    engine.end_all_sessions(User(pk=user), keep=SessionStore(first))
    assert user_of(first) == user
    second = SessionStore(log_in(user))
    for _ in range(2):
        engine.end_all_sessions(User(pk=user), keep=second)
    assert [user_of(key, clock) for key in (first, second.session_key)] == [None, user]
    second.cycle_key()
    assert user_of(second.session_key, clock) == user


def test_a_kept_session_can_log_out_at_an_old_instance(user):
    key = log_in_at_old_instance(user)
    engine.end_all_sessions(User(pk=user), keep=SessionStore(key))
    Previous(key).flush()
    assert user_of(key, AFTER) is None


def test_another_user_gets_another_key_and_proof(user):
    key = log_in_at_old_instance("1")
    engine.end_all_sessions(User(pk=user))
    new_key = write(SessionStore(key), **{USER: user})
    assert [user_of(key), user_of(new_key)] == [None, user]


def test_a_tightened_policy_ends_a_session_in_the_previous_engine(user):
    key = log_in(user)
    get_client().set_policy(sojourn.Policy(idle_timeout=1, absolute_timeout=1, tighten_at_once=True))
    eventually(lambda: user_of(key) is None)
    assert not Previous().exists(key)


def test_a_save_can_expire_the_session(user):
    key = log_in(user)
    visit(browser_with(key), ["set_expiry", -1])
    assert user_of(key) is None


def rejection(status, code, reason, message=""):
    return status, json.dumps({"code": code, "reason": reason, "message": message}).encode()


def test_nodes_without_the_adoption_service(proxy, user, caplog):
    unsupported = rejection(501, "unimplemented", "UNKNOWN_METHOD")
    key, ended = log_in(user), log_in(user)
    with instance(BEFORE, URL=proxy.url):
        proxy.faults = [None, unsupported]
        assert user_of(key) == user
        proxy.faults = [None, unsupported]
        with pytest.raises(sojourn.UnsupportedRequestError):
            engine.sweep_previous_sessions([key])

        proxy.faults = [rejection(404, "not_found", "SESSION_NOT_FOUND")]
        SessionStore().delete(ended)
        with pytest.raises(sojourn.SessionRevokedError):
            get_client().get(_keys.session_id(ended))

        unknown_field = rejection(400, "invalid_argument", "INVALID_FIELD", "unknown field at line 1 column 205")
        proxy.faults = [unknown_field, None, unsupported, unknown_field]
        engine.end_all_sessions(User(pk=user), keep=SessionStore(key))
        assert len(engine.list_sessions(User(pk=user))) == 1
    assert caplog.text.count("upgrade the Sojourn nodes") == 1
