"""The switch from each of Django's own engines. `tests/switching` repeats it under load, with real servers."""

import threading
from contextlib import contextmanager
from datetime import timedelta
from importlib import import_module
from unittest import mock

import pytest
from django.contrib.sessions.backends import cache, db, file
from django.contrib.sessions.backends.base import UpdateError
from django.contrib.sessions.exceptions import SessionInterrupted
from django.core.cache.backends.locmem import LocMemCache
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.test import Client, override_settings
from django_site import User
from support import DEADLINE_S, partition
from switching import AFTER, BEFORE, FIELDS, USER, browser_with, instance, visit, write

import sojourn
from sojourn import django as engine
from sojourn.django import SessionStore, end_all_sessions, erase_user, get_client, list_sessions


def only(name):
    return pytest.mark.parametrize("previous", [name], indirect=True)


@pytest.fixture(params=["db", "cache", "cached_db", "file"])
def previous(request, database, namespace, tmp_path, monkeypatch):
    name = f"django.contrib.sessions.backends.{request.param}"
    # The file engine reads SESSION_FILE_PATH only once.
    monkeypatch.setattr(file.SessionStore, "_storage_path", str(tmp_path), raising=False)
    db.SessionStore.get_model_class().objects.all().delete()
    with (
        override_settings(ALLOWED_HOSTS=["testserver"]),
        instance(AFTER, PREVIOUS_ENGINE=name, PREVIOUS_TIMEOUT=DEADLINE_S, NAMESPACE=namespace),
    ):
        yield import_module(name).SessionStore


@pytest.fixture
def key(previous):
    return write(previous(), **FIELDS)


def restore(previous, key):
    """Puts a session back, as a stale save or a lagging replica of the previous store can."""
    session = previous(key)
    session.delete()
    session._session_cache = dict(FIELDS)
    session.save(must_create=True)


def loaded_before_switch(key):
    with instance(BEFORE):
        session = SessionStore(key)
        session.keys()
    return session


@contextmanager
def after_first_load(previous, concurrent_request):
    load = previous.load

    def load_once(store):
        fields = load(store)
        previous.load = load
        concurrent_request()
        return fields

    with mock.patch.object(previous, "load", load_once):
        yield


def test_the_first_use_moves_a_session_and_keeps_its_cookie(previous, key):
    client = browser_with(key)
    assert visit(client) == FIELDS
    assert not previous().exists(key)
    assert len(list_sessions(User(pk=1))) == 1
    with instance(AFTER, PREVIOUS_ENGINE=None, SWITCH_AT=None):
        assert visit(client, ["set", "a", 1]) == {**FIELDS, "a": 1}
    assert client.cookies["sessionid"].value == key
    visit(client, ["cycle"])
    assert len(client.cookies["sessionid"].value) == 40
    assert visit(client) == {**FIELDS, "a": 1}


def test_old_instances_share_all_sessions_before_the_switch(previous):
    client = Client()
    with instance(BEFORE):
        for step in (["set", "a", 1], ["login", 1], ["cycle"], ["login", 2], ["set", "a", 2]):
            fields = visit(client, step)
            key = client.cookies["sessionid"].value
            assert previous(key).load() == {**fields, "_sojourn_login_proof": mock.ANY}
        write(previous(key), b=1)
        assert visit(client)["b"] == 1
        visit(client, ["logout"])
    assert not previous().exists(key)


@pytest.mark.parametrize("clock", [BEFORE, AFTER], ids=["before", "after"])
@pytest.mark.parametrize("ending", ["flush", "delete", "cycle_key"])
def test_an_ended_session_is_never_adopted_again(previous, key, clock, ending):
    with instance(clock):
        getattr(SessionStore(key), ending)()
        restore(previous, key)
        assert SessionStore(key).load() == {}
    assert SessionStore(key).load() == {}


def test_an_expired_session_is_not_adopted(previous):
    with override_settings(SESSION_COOKIE_AGE=-1):
        client = browser_with(write(previous(), **FIELDS))
        assert visit(client) == {}
    assert client.cookies["sessionid"].value == ""


@pytest.mark.parametrize("clock", [BEFORE, AFTER], ids=["before", "after"])
def test_a_global_logout_covers_sessions_that_are_not_adopted(previous, key, clock):
    kept = write(previous(), **FIELDS)
    with instance(clock):
        end_all_sessions(User(pk=1), keep=SessionStore(kept))
    assert SessionStore(key).load() == {}
    assert SessionStore(kept).load() == FIELDS


def test_an_erased_user_is_not_adopted(key):
    erase_user(User(pk=1))
    assert SessionStore(key).load() == {}


def test_requests_that_span_the_switch_lose_no_write_or_logout(key):
    first, behind, renewing, leaving = (loaded_before_switch(key) for _ in range(4))
    write(first, a=1)
    with instance(BEFORE):
        write(behind, b=1)
    renewing.cycle_key()
    assert SessionStore(renewing.session_key).load() == {**FIELDS, "a": 1, "b": 1}
    with instance(BEFORE):
        leaving.flush()
    assert SessionStore(renewing.session_key).load() == {}


def test_a_stale_request_does_not_undo_an_old_instances_logout(previous, key):
    stale = loaded_before_switch(key)
    previous(key).flush()
    with pytest.raises(UpdateError):
        write(stale, a=1)
    with pytest.raises(SessionInterrupted):
        stale.cycle_key()
    assert list_sessions(User(pk=1)) == []


@pytest.mark.parametrize("race", ["adoption", "late save", "logout"])
def test_a_request_that_races_with_an_adoption(previous, key, race):
    requests = {
        "adoption": lambda: write(SessionStore(key), a=1),
        "late save": lambda: write(previous(key), a=1),
        "logout": lambda: SessionStore().delete(key),
    }
    with after_first_load(previous, requests[race]):
        fields = SessionStore(key).load()
    assert fields == SessionStore(key).load() == ({} if race == "logout" else {**FIELDS, "a": 1})


@only("cache")
@pytest.mark.parametrize("clock", [BEFORE, AFTER], ids=["before", "after"])
@pytest.mark.parametrize("fault", ["error", "hang"])
def test_an_outage_of_the_previous_engine(previous, clock, fault, caplog):
    keys = [write(previous(), **FIELDS) for _ in range(3)]
    browsing, entering, leaving = map(browser_with, keys)
    repaired = threading.Event()

    def fail(_cache, key, **_options):
        if fault == "hang":
            repaired.wait(DEADLINE_S)
        raise ConnectionError(key)

    with instance(clock, PREVIOUS_TIMEOUT=0.05), mock.patch.object(LocMemCache, "make_and_validate_key", fail):
        assert visit(browsing, ["set", "csrf", 1]) == visit(browsing) == {"csrf": 1}
        visit(entering, ["login", 2])
        assert visit(entering)[USER] == "2"
        visit(leaving, ["load"], ["logout"])
        repaired.set()
    assert visit(browsing) == FIELDS
    assert [SessionStore().exists(key) for key in keys] == [True, False, False]
    assert "previous session engine failed" in caplog.text
    assert not any(key in caplog.text for key in keys)


@only("db")
def test_a_rejected_adoption_is_logged_and_keeps_the_session(key, caplog):
    client = browser_with(key)
    get_client().set_policy(sojourn.Policy(adopted_ids_allowed=False))
    assert visit(client) == {}
    assert "ADOPTED_ID_REFUSED" in caplog.text
    get_client().set_policy(sojourn.Policy())
    assert visit(client) == FIELDS


@only("db")
def test_adoption_ends_after_the_absolute_timeout(key, caplog):
    with instance(timedelta(days=-91)):
        assert SessionStore(key).load() == SessionStore(key).load() == {}
    assert caplog.text.count("remove PREVIOUS_ENGINE") == 1


@only("db")
def test_adoption_inside_a_transaction(previous):
    with transaction.atomic():
        assert SessionStore(write(previous(), **FIELDS)).load() == FIELDS


@only("db")
def test_adoption_and_logout_while_the_other_region_is_down(previous, key):
    ended = write(previous(), **FIELDS)
    with partition():
        assert SessionStore(key).load() == FIELDS
        SessionStore().delete(ended)
        restore(previous, ended)
        assert SessionStore(ended).load() == {}


def test_a_sweep_deletes_what_a_rollback_would_revive(previous, key, monkeypatch):
    monkeypatch.setattr("sojourn.django._previous._PAGE_SIZE", 7)
    assert SessionStore(key).load() == FIELDS
    restore(previous, key)
    ended = [write(previous(), **{USER: "2"}) for _ in range(20)]
    end_all_sessions(User(pk=2))
    with instance(BEFORE):
        alive = [write(previous(), a=1), write(SessionStore(), **{USER: "2"})]
    keys = [key, *ended, *alive, "0" * 32]
    result = engine.sweep_previous_sessions(keys if previous is cache.SessionStore else None)
    assert result == engine.SweepResult(kept=2, deleted=21)
    assert list(filter(previous().exists, keys)) == alive
    assert list_sessions(User(pk=2)) == []


@only("cache")
def test_a_sweep_reports_what_it_cannot_do(key):
    with pytest.raises(ImproperlyConfigured, match="pass their keys"):
        engine.sweep_previous_sessions()
    with pytest.raises(sojourn.InvalidRequestError, match="cache prefix"):
        engine.sweep_previous_sessions([cache.KEY_PREFIX + key])
    with partition():
        assert engine.sweep_previous_sessions([key]) == engine.SweepResult(unverified=1)
    end_all_sessions(User(pk=1))
    with mock.patch.object(LocMemCache, "delete", side_effect=OSError), pytest.raises(sojourn.UnavailableError):
        engine.sweep_previous_sessions([key])
