"""Runs seeded view programs with this engine and with Django's database engine, and compares all that they observe.

The only accepted differences are those under "Differences from the database engine" in the Django guide.
DIFFERENTIAL_SEEDS sets the number of seeds, and DIFFERENTIAL_FIRST_SEED the first.
"""

import copy
import json
import os
import random
from collections import Counter
from datetime import datetime, timezone

import pytest
from copied_cookies import Pair, random_step, replicate_global_logouts
from django.conf import settings
from django.contrib import auth
from django.contrib.sessions.backends.base import UpdateError
from django.contrib.sessions.exceptions import SessionInterrupted
from django.contrib.sessions.middleware import SessionMiddleware
from django.http import HttpRequest, HttpResponse
from django.test import override_settings
from django_site import User
from support import DEADLINE_S, partition

import sojourn
from sojourn import django as engine
from sojourn.django._endings import was_replaced

USER = "_auth_user_id"
SEEDS = int(os.environ.get("DIFFERENTIAL_SEEDS", "24"))
FIRST_SEED = int(os.environ.get("DIFFERENTIAL_FIRST_SEED", "0"))
REQUESTS = 8
NAMES = ["a", "b", "", "n" * 200]
VALUES = [1, True, 1.0, None, "é", [], {"x": [1]}, float("nan"), [float("inf")], "x" * 80_000]
EXPIRIES = [None, 0, 86_400, datetime(2100, 1, 1, tzinfo=timezone.utc)]
STEPS = {
    "set": lambda request, name, value: request.session.__setitem__(name, copy.deepcopy(value)),
    "pop": lambda request, name: request.session.pop(name, None),
    "mutate": lambda request: request.session.setdefault("list", []).append(1),
    "read": lambda request: dict(request.session),
    # A login is stored before the save.
    "load": lambda request: {name: value for name, value in request.session.load().items() if name != USER},
    "set_expiry": lambda request, expiry: request.session.set_expiry(expiry),
    "login": lambda request, user: auth.login(request, User(pk=user)),
    "logout": auth.logout,
    "get_user": lambda request: auth.get_user(request).pk,
    **{
        name: lambda request, name=name: getattr(request.session, name)()
        for name in ("save", "cycle_key", "flush", "delete", "clear", "create")
    },
}
ARGUMENTS = {"set": [NAMES, VALUES], "pop": [NAMES], "set_expiry": [EXPIRIES], "login": [[1, 2]]}


def random_steps(rng, count):
    names = rng.choices([*STEPS, "set", "set", "set", "login", "save"], k=count)
    return [(name, *map(rng.choice, ARGUMENTS.get(name, []))) for name in names]


def text(value):
    return json.dumps(value, sort_keys=True).replace(VALUES[-1], "80 KB")


class Site:
    """One engine, and one browser's cookies for it."""

    def __init__(self, middleware):
        self.middleware = middleware
        self.cookies = {}

    @property
    def key(self):
        return self.cookies["sessionid"].value if "sessionid" in self.cookies else None

    def stored(self, key):
        store = self.middleware.SessionStore(key)
        fields = store.load()
        return fields if store.session_key else None

    def begin(self):
        self.request = HttpRequest()
        self.request.COOKIES = {name: cookie.value for name, cookie in self.cookies.items()}
        self.middleware.process_request(self.request)
        self.first_key = self.key

    def run(self, name, *arguments):
        session = self.request.session
        try:
            result = self.respond(*arguments) if name == "respond" else STEPS[name](self.request, *arguments)
        except (UpdateError, SessionInterrupted):
            return "interrupted"
        return text([result, session.modified, session.is_empty()])

    def respond(self, status):
        response = self.middleware.process_response(self.request, HttpResponse(status=status))
        self.cookies = {name: cookie for name, cookie in {**self.cookies, **response.cookies}.items() if cookie.value}
        return response.get("Vary")

    def outcome(self):
        cookie = dict(self.cookies.get("sessionid", {}))
        if cookie.pop("expires", None):
            # The age of a fixed date depends on the clock.
            cookie["max-age"] = min(cookie["max-age"], 10**8)
        return {
            "cookie": cookie,
            "same key": self.key == self.first_key,
            "session": text(self.stored(self.key)),
            "first session": text(self.stored(self.first_key)),
        }

    def gone_error(self):
        try:
            engine.get_client().get(self.key)
        except sojourn.SessionGoneError as error:
            return error


def compare_request(control, ours, program):
    """Returns the improvement after which the two browsers are no longer comparable, if any."""
    control.begin()
    ours.begin()
    reference = control.request.session
    session = ours.request.session
    has_deleted = False
    first_user = (control.stored(control.key) or {}).get(USER)
    for step in program:
        name = step[0]
        old_key = reference.session_key
        old_fields = control.stored(old_key)
        our_old_key = session.session_key
        our_old_user = (ours.stored(our_old_key) or {}).get(USER)
        expected = control.run(*step)
        actual = ours.run(*step)
        has_deleted |= name == "delete" and old_key is not None
        is_dead_key = old_key is not None and old_fields is None
        has_new_key = session.session_key not in (None, our_old_key)
        if is_dead_key and has_new_key and not has_deleted and expected == "interrupted":
            assert text(ours.stored(session.session_key)) == text(dict(reference))
            return "a save with an outdated cookie starts a session"
        assert actual == expected, step
        if expected == "interrupted":
            return "interrupted in both"
        if step == ("respond", 500) and ours.key not in (None, ours.first_key):
            assert control.stored(control.key) is None
            assert ours.stored(ours.key)[USER] == first_user
            return "a server error delivers a renewed key"
        if name == "login" and reference.session_key is None:
            # A login has its key immediately. Applications get that from the database engine with a save.
            reference.save()
            session.save()
        if has_new_key and reference.session_key == old_key:
            assert our_old_user != reference.get(USER), step
            assert ours.stored(our_old_key) is None
            assert ours.stored(session.session_key).get(USER) == reference.get(USER)
            return "the key changes with the user"
        assert (session.session_key == our_old_key) == (reference.session_key == old_key), step
        assert len(session.session_key or "") <= 40
    error = ours.key and ours.gone_error()
    if error and (control.key is None or was_replaced(error)):
        # The cookie of a session that another request has ended or replaced stays.
        assert control.stored(control.key) is None
        assert control.key or (ours.key == ours.first_key and not has_deleted)
        control.cookies.clear()
        ours.cookies.clear()
    assert ours.outcome() == control.outcome()
    return None


@pytest.mark.parametrize("setting", [None, "SESSION_SAVE_EVERY_REQUEST", "SESSION_EXPIRE_AT_BROWSER_CLOSE"])
def test_view_programs_match_the_database_engine(database, namespace, setting):
    with override_settings(SESSION_ENGINE="django.contrib.sessions.backends.db"):
        control = Site(SessionMiddleware(print))
    results = Counter()
    with override_settings(
        SOJOURN={**settings.SOJOURN, "NAMESPACE": namespace}, **({setting: True} if setting else {})
    ):
        ours = Site(engine.SessionMiddleware(print))
        for seed in range(FIRST_SEED, FIRST_SEED + (SEEDS // 4 if setting else SEEDS)):
            rng = random.Random(f"{setting} {seed}")
            programs = []
            for _ in range(REQUESTS):
                if not programs:
                    control.cookies.clear()
                    ours.cookies.clear()
                response = ("respond", rng.choice([200] * 8 + [401, 500]))
                after = random_steps(rng, rng.choice([0, 0, 0, 1, 3]))
                programs.append([*random_steps(rng, rng.randrange(5)), response, *after])
                try:
                    difference = compare_request(control, ours, programs[-1])
                except AssertionError as error:
                    raise AssertionError(f"seed {seed}: {programs}".replace(VALUES[-1], "80 KB")) from error
                results[difference or "identical"] += 1
                if difference:
                    programs.clear()
    print(dict(results))
    assert results["identical"] > 0.8 * results.total()


class CopiedCookieRun:
    """Plays one seed with both engines. The database is never partitioned, so it also tests the oracle."""

    def __init__(self, seed):
        self.seed = seed
        self.rng = random.Random(seed)
        self.history = []
        with override_settings(SESSION_ENGINE="django.contrib.sessions.backends.db"):
            self.control = Pair(SessionMiddleware(print))
        self.ours = Pair(engine.SessionMiddleware(print))

    def play(self, phase, count, *last_steps):
        is_connected = phase != "partitioned"
        self.history.append(phase)
        try:
            self.ours.check(is_connected=is_connected)
            for step in [*(random_step(self.rng) for _ in range(count)), *last_steps]:
                self.history.append(step)
                self.control.play(*step, is_connected=True)
                self.ours.play(*step, is_connected=is_connected)
                expected = self.control.check(is_connected=True)
                actual = self.ours.check(is_connected=is_connected)
                assert actual == expected or phase != "connected"
        except AssertionError as error:
            raise AssertionError(f"seed {self.seed}: {self.history}") from error


def test_a_copied_cookie_never_shows_another_user_or_outlives_a_logout(database, namespace):
    with override_settings(SOJOURN={**settings.SOJOURN, "NAMESPACE": namespace, "CAUSAL_WAIT": DEADLINE_S}):
        runs = [CopiedCookieRun(FIRST_SEED + number) for number in range(SEEDS // 4)]
        for run in runs:
            run.play("connected", 2, (0, "eu", "login", 0), (1, "us", "copy", 0))
        with partition(), override_settings(SOJOURN={**settings.SOJOURN, "CAUSAL_WAIT": 0.05}):
            for run in runs:
                run.play("partitioned", 4)
        replicate_global_logouts()
        for run in runs:
            run.play("healed", 2)
