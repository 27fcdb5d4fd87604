"""The requests that the Django engine sends, and the sessions that it stores."""

import asyncio
import base64
import json
import pickle
from datetime import date, timedelta
from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync
from django.conf import settings
from django.contrib import auth
from django.core.exceptions import ImproperlyConfigured
from django.test import AsyncClient, Client, override_settings
from django_site import User
from support import US

import sojourn
from sojourn import django as engine
from sojourn.django import SessionStore, get_client

USER = "_auth_user_id"


class PickleSerializer:
    dumps = staticmethod(pickle.dumps)
    loads = staticmethod(pickle.loads)


@pytest.fixture(autouse=True)
def through_proxy(proxy, namespace):
    with override_settings(
        SOJOURN={**settings.SOJOURN, "URL": proxy.url, "NAMESPACE": namespace, "CAUSAL_WAIT": 60},
        ALLOWED_HOSTS=["testserver"],
    ):
        yield
        get_client().close()


def saved(**fields):
    session = SessionStore()
    session.update(fields)
    session.save()
    return session.session_key


def post(client, *steps):
    return client.post("/", steps, content_type="application/json")


def test_a_save_writes_only_what_changed(proxy):
    session = SessionStore(saved(kept=1, removed=2, cart={"items": []}))
    session["cart"]["items"].append("apple")
    del session["removed"]
    session.save()
    changes = proxy.requests[-1].message["changes"]
    assert changes["setAttributes"] == {"cart": {"json": '{"items":["apple"]}'}}
    assert changes["removeAttributes"] == ["removed"]


def test_clear_removes_fields_that_were_never_loaded():
    session = SessionStore(saved(a=1))
    session.clear()
    session.save()
    assert SessionStore(session.session_key).load() == {}


@pytest.mark.parametrize("user", [None, "2"])
def test_any_change_of_user_replaces_the_session(user):
    old_key = saved(**{USER: "1", "a": 1})
    session = SessionStore(old_key)
    session.update({USER: user})
    session.save()
    login = get_client().get(session.session_key).login
    assert (login and login.principal) == user
    assert not session.exists(old_key)


def test_listing_and_global_logout_are_one_request_each(proxy):
    keys = [saved(**{USER: user}) for user in ("1", "1", "1", "2")]
    proxy.requests.clear()
    assert len(engine.list_sessions(User(pk=1))) == 3
    engine.end_all_sessions(User(pk=1), keep=SessionStore(keys[0]))
    assert [request.method for request in proxy.requests] == ["ListSessions", "EndAllSessions"]
    assert [SessionStore().exists(key) for key in keys] == [True, False, False, True]
    asyncio.run(engine.aend_all_sessions(User(pk=1)))
    assert asyncio.run(engine.alist_sessions(User(pk=1))) == []


@pytest.mark.parametrize("erase", [engine.erase_user, async_to_sync(engine.aerase_user)], ids=["sync", "async"])
def test_erasure_needs_the_users_primary_key(erase):
    keys = [saved(**{USER: user}) for user in ("1", "1", "2")]
    assert erase(User(pk=1)).sessions_ended == 2
    assert [SessionStore().exists(key) for key in keys] == [False, False, True]
    with pytest.raises(sojourn.InvalidRequestError):
        erase(User())


def test_expiry_follows_the_cookie_age():
    key = saved()
    stored = get_client().get(key)
    assert stored.idle_timeout == timedelta(seconds=settings.SESSION_COOKIE_AGE)
    assert stored.absolute_deadline - stored.created_at == timedelta(days=90)


def test_a_parallel_save_does_not_undo_set_expiry():
    get_client().set_policy(sojourn.Policy(idle_timeout=3600))
    key = saved()
    assert get_client().get(key).idle_timeout == timedelta(hours=1)
    parallel = SessionStore(key)
    parallel["a"] = 1
    session = SessionStore(key)
    session.set_expiry(300)
    session.save()
    for _ in range(2):
        parallel.save()
        assert get_client().get(key).idle_timeout == timedelta(minutes=5)


def test_the_causal_cookie_travels_with_the_next_read(proxy):
    client = Client()
    with override_settings(SESSION_COOKIE_SECURE=True):
        cookies = post(client, ["set", "a", 1]).cookies
    causal = cookies["sessionid-causal"]
    assert dict(causal) == dict(cookies["sessionid"])
    # A new client remembers no tokens, like a process in another region.
    with override_settings(SOJOURN=settings.SOJOURN):
        post(client)
    sent = proxy.requests[-1].message["options"]["causalToken"]
    assert base64.b64decode(sent) == base64.urlsafe_b64decode(causal.value + "==") != b""


def test_a_save_renews_the_cookie_only_when_needed():
    client = Client()
    key = post(client, ["set", "a", 1]).cookies["sessionid"].value
    assert "sessionid" not in post(client, ["set", "a", 2]).cookies
    assert post(client, ["set", "_session_expiry", 9000]).cookies["sessionid"]["max-age"] == 9000
    get_client().update(key, {"sojourn:cookie_renewed_at": 0})
    assert "sessionid" in post(client, ["set", "a", 3]).cookies


@pytest.mark.parametrize(("age_ms", "gets_cookie"), [(4_999, False), (60_000, True)])
def test_a_browser_that_missed_a_renewed_cookie_can_start_over(proxy, age_ms, gets_cookie):
    client = Client()
    post(client, ["login", 1])
    times = {"rotated_at_ms": "0", "answered_at_ms": str(age_ms)}
    error = {"code": "failed_precondition", "message": "", "reason": "SESSION_ROTATED", "metadata": times}
    proxy.faults.append((400, json.dumps(error).encode()))
    assert ("sessionid" in post(client, ["set", "a", 1]).cookies) == gets_cookie


def test_asgi():
    async def browse():
        client = AsyncClient()
        await post(client, ["login", 1])
        return (await post(client)).json()

    assert asyncio.run(browse())[USER] == "1"


def test_another_serializer():
    with override_settings(SESSION_SERIALIZER=f"{__name__}.PickleSerializer"):
        fields = {"day": date(2026, 1, 2), "oidc_sid": "s1"}
        key = saved(**fields)
        assert SessionStore(key).load() == fields
    assert get_client().get(key).attributes["oidc_sid"] == "s1"


@pytest.mark.parametrize("serializer", [settings.SESSION_SERIALIZER, f"{__name__}.PickleSerializer"])
@pytest.mark.parametrize("name", ["a", "", "é" * 65, "\ud800", "\0"], ids=range(5))
def test_unusual_names_and_values(serializer, name):
    with override_settings(SESSION_SERIALIZER=serializer):
        key = saved()
        for value in (float("nan"), {"a": [float("-inf")]}, "sojourn:json:NaN", "x" * 200_000, "\ud800", 10**30):
            session = SessionStore(key)
            session[name] = value
            session.save()
            assert repr(SessionStore(key).load()) == repr({name: value})
        del session[name]
        session.save()
        assert SessionStore(key).load() == {}


def test_a_save_does_not_rewrite_the_values_of_other_clients(proxy):
    key = saved()
    get_client().update(key, {"a": sojourn.RawValue("text", "x"), "b": sojourn.RawValue("json", "[1, 2]")})
    session = SessionStore(key)
    session["c"] = 1
    session.save()
    assert proxy.requests[-1].message["changes"] == {"setAttributes": {"c": {"json": "1"}}, "removeAttributes": []}


def test_keys_have_at_most_40_characters():
    client = Client()
    steps = (["set", "a", 1], ["login", 1], ["cycle"], ["cycle"])
    assert [len(post(client, step).cookies["sessionid"].value) for step in steps] == [23, 23, 40, 40]


@pytest.mark.parametrize("first_visit", [["set", "a", 1], ["login", 1], ["login", 2]])
def test_delete_before_login(first_visit):
    client = Client()
    old_key = post(client, first_visit).cookies["sessionid"].value
    post(client, ["load"], ["delete"], ["login", 1])
    assert post(client, ["get_user"]).json()[USER] == "1"
    assert not SessionStore().exists(old_key)


def test_a_reload_does_not_carry_a_login_past_a_logout():
    session = SessionStore(saved(**{USER: "1"}))
    session["a"] = 1
    engine.end_all_sessions(User(pk=1))
    session.load()
    session.save()
    assert engine.list_sessions(User(pk=1)) == []


@pytest.mark.parametrize("get_user", [auth.get_user, async_to_sync(auth.aget_user)], ids=["sync", "async"])
def test_parallel_requests_during_a_secret_key_rotation(get_user):
    key = post(Client(), ["login", 1]).cookies["sessionid"].value
    first, overlapping, late, without_user = (SessionStore(key) for _ in range(4))
    with override_settings(SECRET_KEY="new", SECRET_KEY_FALLBACKS=[settings.SECRET_KEY]):
        overlapping["a"] = without_user["b"] = 1
        for session in (first, overlapping, late):
            assert get_user(SimpleNamespace(session=session)).pk == 1
            session.save()
        without_user.save()
    with override_settings(SECRET_KEY="new"):
        assert get_user(SimpleNamespace(session=SessionStore(key))).pk == 1
    assert SessionStore(key).keys() >= {"a", "b"}


@pytest.mark.parametrize("get_user", [auth.get_user, async_to_sync(auth.aget_user)], ids=["sync", "async"])
def test_a_secret_key_rotation_does_not_pass_for_a_password_change(get_user):
    key = post(Client(), ["login", 1]).cookies["sessionid"].value
    late = SessionStore(key)
    late.keys()
    renewed = SessionStore(key)
    renewed.cycle_key()
    # Only a new login could get a session after this.
    engine.end_all_sessions(User(pk=1), keep=renewed)
    with override_settings(SECRET_KEY="new", SECRET_KEY_FALLBACKS=[settings.SECRET_KEY]):
        late.cycle_key()
        get_user(SimpleNamespace(session=late))
    assert late.session_key == key


def test_logging_out_other_devices_keeps_the_key_while_the_regions_are_connected():
    client = Client()
    post(client, ["login", 1])
    assert "sessionid" not in post(client, ["logout_others"]).cookies
    assert post(client).json()[USER] == "1"


def test_reserved_names_are_rejected():
    with pytest.raises(sojourn.InvalidRequestError):
        saved(**{"sojourn:x": 1})


@pytest.mark.parametrize(
    "options",
    [
        {"URLS": US},
        {"API_KEY": ""},
        {"CAUSAL_WAIT": 0},
        {"SHORT_KEYS": "no"},
        {"PREVIOUS_ENGINE": "django.contrib.sessions.backends.db"},
        {"PREVIOUS_ENGINE": "django.contrib.sessions.backends.db", "SWITCH_AT": "2026-01-01T00:00"},
        {"PREVIOUS_ENGINE": "django.contrib.sessions.backends.signed_cookies", "SWITCH_AT": "2026-01-01T00:00Z"},
        {"PREVIOUS_ENGINE": "sojourn.django", "SWITCH_AT": "2026-01-01T00:00Z"},
        {"SWITCH_AT": "2026-01-01T00:00Z"},
    ],
)
def test_invalid_settings_fail_at_startup(options):
    with override_settings(SOJOURN=options), pytest.raises(ImproperlyConfigured):
        engine.SessionMiddleware(print)
