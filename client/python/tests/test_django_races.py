"""Double clicks, and other requests that race with a key change. Django's database engine is the control."""

import itertools
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from unittest import mock

import pytest
from browsing import new_user
from django.conf import settings
from django.contrib import auth
from django.contrib.sessions.backends import db
from django.contrib.sessions.exceptions import SessionInterrupted
from django.contrib.sessions.middleware import SessionMiddleware
from django.db import transaction
from django.http import HttpRequest, HttpResponse
from django.test import override_settings
from django_site import User, change_password
from support import DEADLINE_S, PATIENT, US, eventually, log_out_at_provider, partition
from switching import AFTER, BEFORE, USER, instance

import sojourn
from sojourn import django as engine
from sojourn.django import _keys, get_client

RENEWALS = {
    "cycle": lambda request: request.session.cycle_key(),
    "password": lambda request: change_password(request, auth.update_session_auth_hash),
}
LOOKUP_FAILURES = {
    "cached": (404, {"code": "not_found", "reason": "SESSION_NOT_FOUND"}),
    "slow": (503, {"code": "unavailable", "reason": "NOT_YET", "metadata": {"unasked_regions": "us"}}),
}


def phases(*names):
    return pytest.mark.parametrize("key", names, indirect=True)


without_control = phases("native", "before", "after")


def configured(**options):
    return override_settings(SOJOURN={**settings.SOJOURN, **options})


class Request(HttpRequest):
    def __init__(self, key):
        super().__init__()
        self.COOKIES = {"sessionid": key} if key else {}
        self.middleware = (SessionMiddleware if is_control() else engine.SessionMiddleware)(print)
        self.middleware.process_request(self)

    def finish(self, view, status=200):
        """Returns the key that the response sets, if any."""
        with suppress(SessionInterrupted):
            view(self)
            cookie = self.middleware.process_response(self, HttpResponse(status=status)).cookies.get("sessionid")
            return cookie and cookie.value


def is_control():
    return settings.SESSION_ENGINE == db.__name__


def loaded(key):
    request = Request(key)
    assert USER in request.session
    return request


def is_logged_in(key):
    return auth.get_user(Request(key)).is_authenticated


def log_in(user):
    """During a switch, the session starts in the previous engine."""
    with instance(BEFORE) if "SWITCH_AT" in settings.SOJOURN else ExitStack():
        return Request(None).finish(lambda request: auth.login(request, user))


def double_click(key, view=RENEWALS["cycle"]):
    return [request.finish(view) for request in (loaded(key), loaded(key))]


@pytest.fixture
def user():
    return User(pk=new_user())


@pytest.fixture(params=["control", "native", "before", "after"])
def key(request, database, namespace, proxy, user):
    """A login with the database engine, with this engine, and on either side of a switch time."""
    with ExitStack() as stack:
        stack.enter_context(configured(NAMESPACE=namespace, URL=proxy.url, CAUSAL_WAIT=DEADLINE_S))
        if request.param == "control":
            stack.enter_context(override_settings(SESSION_ENGINE=db.__name__))
        elif request.param == "native":
            get_client().set_policy(sojourn.Policy(adopted_ids_allowed=False))
        else:
            clock = BEFORE if request.param == "before" else AFTER
            stack.enter_context(instance(clock, PREVIOUS_ENGINE=db.__name__, PREVIOUS_TIMEOUT=DEADLINE_S))
        yield log_in(user)


@pytest.fixture
def remote(namespace):
    """Another service, in the other region."""
    with sojourn.Client(US, namespace=namespace, **PATIENT) as client:
        yield client


def revoke(client, key):
    """Returns false if the response shows that the key had been renewed."""
    try:
        return client.revoke(_keys.session_id(key)).reason != "renewed"
    except sojourn.SessionGoneError as error:
        return not isinstance(error, sojourn.SessionRotatedError)


def interleave(proxy, position, main, concurrent):
    """Runs `concurrent` before the node request of `main` with this index. Returns both results, if there is one."""
    indexes = itertools.count()
    results = []

    def before(_method):
        if next(indexes) == position:
            results.append(concurrent())

    with mock.patch.object(proxy, "before", before):
        result = main()
    assert results or next(indexes) <= position, "the concurrent request failed"
    return (result, *results) if results else None


def at_every_step(scenario):
    """Repeats a scenario with each position for `interleave`, until it returns false."""
    assert len(list(itertools.takewhile(scenario, itertools.count()))) > 1


@pytest.mark.parametrize("renewal", RENEWALS)
def test_each_click_gets_its_own_working_key(key, renewal):
    keys = [request.finish(RENEWALS[renewal]) for request in [loaded(key) for _ in range(3)]]
    keys += double_click(keys.pop(), RENEWALS[renewal])
    assert [is_logged_in(each) for each in keys] == [True] * 4
    assert len(set(keys)) == 4
    assert max(map(len, keys)) <= 40
    assert not is_logged_in(key)


@without_control
def test_a_second_click_at_any_step_of_the_first(key, proxy, user):
    def scenario(position):
        old = log_in(user)
        first, second = loaded(old), loaded(old)
        cycle = RENEWALS["cycle"]
        keys = interleave(proxy, position, lambda: first.finish(cycle), lambda: second.finish(cycle))
        if keys:
            assert [is_logged_in(each) for each in keys] == [True, True], position
            # Before the switch time, instances with the old code must be able to read both.
            assert not db.SessionStore().exists(key) or all(map(db.SessionStore().exists, keys))
        return keys

    assert is_logged_in(key)
    at_every_step(scenario)


@without_control
def test_earlier_logouts_do_not_affect_a_double_click(key, user):
    engine.end_all_sessions(user)
    _, sibling = double_click(log_in(user))
    engine.end_all_sessions(user, keep=loaded(sibling).session)
    assert [is_logged_in(each) for each in double_click(sibling)] == [True, True]


@without_control
@pytest.mark.parametrize("logout", ["raw", "held", "other user", "global", "others"])
def test_a_logout_at_any_step_of_a_double_click(key, proxy, remote, logout):
    def scenario(position):
        user = User(pk=new_user())
        old = log_in(user)
        first, second, held = loaded(old), loaded(old), loaded(old)
        kept = first.finish(RENEWALS["cycle"]) if logout == "others" else None
        logouts = {
            "raw": lambda: revoke(remote, old),
            "held": lambda: auth.logout(held),
            "other user": lambda: held.session.__setitem__(USER, "0"),
            "global": lambda: remote.end_all_sessions(str(user.pk)),
            "others": lambda: engine.end_all_sessions(user, keep=first.session),
        }
        clicks = [second] if kept else [first, second]
        results = interleave(proxy, position, lambda: [it.finish(RENEWALS["cycle"]) for it in clicks], logouts[logout])
        if results and results[1] is not False:
            eventually(lambda: not any(map(is_logged_in, results[0])))
            assert not kept or is_logged_in(kept)
        return results

    at_every_step(scenario)


@without_control
def test_a_revoke_at_a_replica_that_lacks_the_renewal(key, proxy, remote):
    """The partition starts just before the first click invalidates the key, so the `Revoke` is the later write."""
    clicks = [loaded(key), loaded(key)]
    with ExitStack() as network, configured(CAUSAL_WAIT=0.5):

        def cut_once(method):
            if method in ("Rotate", "Revoke"):
                proxy.before = lambda _method: None
                network.enter_context(partition())

        proxy.before = cut_once
        keys = [click.finish(RENEWALS["cycle"]) for click in clicks]
        assert is_logged_in(keys[0])
        assert revoke(remote, key)
    eventually(lambda: not any(map(is_logged_in, keys)))


@phases("native")
@pytest.mark.parametrize("leaving", [0, 1])
def test_a_logout_under_either_key_ends_both(key, user, leaving):
    device = log_in(user)
    keys = double_click(key)
    loaded(keys[leaving]).finish(auth.logout)
    assert [is_logged_in(each) for each in (*keys, device)] == [False, False, True]


@phases("native", "after")
def test_a_double_click_evicts_no_session(key, user):
    get_client().set_policy(sojourn.Policy(sessions_max=2))
    device = log_in(user)
    assert is_logged_in(device)
    assert [is_logged_in(each) for each in (*double_click(key), device)] == [True, False, True]


@phases("before")
def test_a_session_that_cannot_be_adopted_is_renewed(key):
    get_client().set_policy(sojourn.Policy(adopted_ids_allowed=False))
    assert [is_logged_in(each) for each in (*double_click(key), key)] == [True, True, False]


@phases("native")
@pytest.mark.parametrize("change", [{"level": 2}, {"roles": ["admin"]}, {"level": 3, "roles": ["admin", "root"]}])
def test_a_renewal_does_not_undo_a_change_of_the_login(key, proxy, user, change):
    client = get_client()
    original = client.update(key, login=sojourn.Login(str(user.pk), level=2, roles=["admin"]))
    first, second = loaded(key), loaded(key)
    renewed, changed = interleave(
        proxy,
        1,
        lambda: first.finish(RENEWALS["cycle"]),
        lambda: client.update(key, login=sojourn.Login(str(user.pk), **change)),
    )
    assert client.get(renewed).login == changed.login
    sibling = client.get(second.finish(RENEWALS["cycle"]))
    assert (sibling.login.level, sibling.login.roles) == (1, ())
    assert sibling.absolute_deadline <= original.absolute_deadline


def test_a_server_error_delivers_a_renewed_key_but_no_login(key, user):
    assert is_logged_in(Request(key).finish(RENEWALS["cycle"], 500)) != is_control()
    assert not Request(None).finish(lambda request: (auth.login(request, user), request.session.cycle_key()), 500)
    assert not Request(log_in(user)).finish(lambda it: (it.session.cycle_key(), it.session.delete()), 500)


def test_a_write_after_a_concurrent_login_leaves_its_cookie(key, user):
    def write(request):
        request.session["cart"] = 1

    anonymous = Request(None).finish(write)
    late = Request(anonymous)
    Request(anonymous).finish(lambda request: auth.login(request, user))
    assert bool(late.finish(write)) == is_control()


@phases("native")
def test_a_hash_check_at_a_replica_that_lacks_the_renewal(key, proxy, remote):
    overlapping = loaded(key)
    remote.get(key)
    with configured(RETRIES=100), ThreadPoolExecutor(1) as thread, partition():
        with configured(URL=US):
            renewed = loaded(key).finish(RENEWALS["password"])
        proxy.requests.clear()
        check = thread.submit(auth.get_user, overlapping)
        eventually(lambda: proxy.requests)
    assert check.result().is_anonymous
    remote.get(renewed, consistency="all")
    assert is_logged_in(renewed)


@phases("control", "native", "before")
def test_deleting_the_old_key_after_a_double_click(key, request):
    """The key is already invalid, so this is no logout. Ending a renewal goes beyond Django's own engine."""
    expected = {"control": [True, True], "native": [False, True], "before": [False, False]}
    late = loaded(key)
    keys = double_click(key)
    Request(None).session.delete(key)
    assert [is_logged_in(each) for each in keys] == expected[request.node.callspec.params["key"]]
    assert is_logged_in(late.finish(RENEWALS["cycle"])) == is_control()


@phases("native")
def test_deleting_the_old_key_at_any_step_of_a_double_click(key, proxy, user):
    def scenario(position):
        old = log_in(user)
        clicks = [loaded(old), loaded(old)]
        results = interleave(
            proxy,
            position,
            lambda: [it.finish(RENEWALS["cycle"]) for it in clicks],
            lambda: Request(None).session.delete(old),
        )
        # Only the middleware's save is left once the sibling has been issued.
        if results and any(map(is_logged_in, results[0])):
            survivors.append(position)
        positions.append(position)
        return results

    positions, survivors = [], []
    at_every_step(scenario)
    assert survivors == [positions[-2]]


def rolled_back(*views):
    def run(request):
        with transaction.atomic():
            for view in views:
                view(request)
            transaction.set_rollback(True)

    return run


@pytest.mark.parametrize("status", [404, 500])
@pytest.mark.parametrize("renewals", [1, 2])
def test_a_database_rollback_after_a_renewal_keeps_the_login(key, status, renewals):
    request = loaded(key)
    is_in_database = db.SessionStore().exists(key)
    cookie = request.finish(rolled_back(*[RENEWALS["cycle"]] * renewals), status) or key
    assert is_logged_in(cookie)
    assert db.SessionStore().exists(key) == is_control()
    assert db.SessionStore().exists(cookie) == is_in_database


@without_control
def test_a_database_rollback_keeps_a_second_click(key):
    first, second = loaded(key), loaded(key)
    first.finish(RENEWALS["cycle"])
    assert is_logged_in(second.finish(rolled_back(RENEWALS["cycle"]), 500))


@phases("before")
@pytest.mark.parametrize("logout", ["held", "global", "own", "later", "old code"])
def test_a_database_rollback_undoes_no_logout(key, user, logout):
    request, held = loaded(key), loaded(key)
    with transaction.atomic():
        request.session.cycle_key()
        renewed = request.session.session_key
        if logout == "own":
            request.session.flush()
        transaction.set_rollback(logout != "old code")
    logouts = {
        "held": held.session.flush,
        "global": lambda: engine.end_all_sessions(user),
        "old code": db.SessionStore(renewed).flush,
    }
    request.finish(lambda _: logout in logouts and logouts[logout](), 500)
    if logout == "later":
        held.session.flush()
    assert not any(db.SessionStore().exists(each) or is_logged_in(each) for each in (key, renewed))


@phases("after")
@pytest.mark.parametrize("lookup", LOOKUP_FAILURES)
def test_a_lookup_that_misses_an_adoption(key, proxy, lookup):
    def fail_lookups(_method):
        if not proxy.requests[-1].message["options"].get("consistency"):
            status, error = LOOKUP_FAILURES[lookup]
            proxy.faults.append((status, json.dumps({"message": "", **error}).encode()))

    with configured(URL=US):
        assert is_logged_in(key)
    proxy.before = fail_lookups
    assert is_logged_in(key)


@phases("after")
def test_an_adoption_in_an_unreachable_region_keeps_the_cookie(key):
    with instance(BEFORE):
        assert is_logged_in(key)
    with partition(), configured(CAUSAL_WAIT=0.5):
        with configured(URL=US):
            assert is_logged_in(key)
        assert Request(key).finish(auth.get_user) is None
    assert is_logged_in(key)


@phases("native", "before")
@pytest.mark.parametrize("view", ["clear", "login", "keep", "password"])
def test_a_request_whose_key_is_renewed_in_an_unreachable_region(key, user, view):
    views = {
        "clear": lambda it: it.session.clear(),
        "login": lambda it: auth.login(it, user),
        "keep": lambda it: (it.session.cycle_key(), engine.end_all_sessions(user, keep=it.session)),
        "password": RENEWALS["password"],
    }
    held = loaded(key)
    with configured(URL=US):
        copy = loaded(key)
    with partition(), configured(CAUSAL_WAIT=0.5):
        with configured(URL=US):
            renewed = copy.finish(RENEWALS["cycle"])
        own = held.finish(views[view])
    with suppress(sojourn.SessionGoneError):
        get_client().get(renewed, consistency="all")
    assert is_logged_in(own or renewed) == (view != "clear")
    assert view == "login" or not is_logged_in(renewed)


@phases("before")
def test_a_renewal_during_a_partition_does_not_undo_an_old_instances_logout(key):
    held = loaded(key)
    db.SessionStore(key).flush()
    with partition(), configured(CAUSAL_WAIT=0.5), pytest.raises(sojourn.NotYetError):
        held.session.cycle_key()
    assert not is_logged_in(key)


@phases("before")
@pytest.mark.parametrize("renews", [False, True])
def test_an_old_instance_can_renew_a_kept_session(key, user, renews):
    copy = db.SessionStore(key)
    copy.keys()
    request = loaded(key)
    if renews:
        request.session.cycle_key()
    kept = db.SessionStore(request.finish(lambda it: engine.end_all_sessions(user, keep=it.session)) or key)
    kept.cycle_key()
    copy.cycle_key()
    assert [is_logged_in(each.session_key) for each in (kept, copy)] == [True, False]
    engine.end_all_sessions(user)
    assert not is_logged_in(kept.session_key)


@without_control
@pytest.mark.parametrize("write", ["new claim", "renewed", "stale"])
def test_a_write_of_other_claims_does_not_undo_an_oidc_logout(key, user, namespace, write):
    with configured(NAMESPACE="shop"):
        key = log_in(user)
        stale = loaded(key)
        Request(key).finish(lambda it: it.session.update({"oidc_sid": namespace}))
        request = stale if write == "stale" else loaded(key)
        if write == "renewed":
            request.session.cycle_key()
        log_out_at_provider(namespace)
        request.finish(lambda it: it.session.update({"cart" if write == "stale" else "oidc_sid": "other"}))
        assert not is_logged_in(request.session.session_key)
