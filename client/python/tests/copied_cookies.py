"""Two browsers that copy each other's cookies, and an oracle for what every key that they ever had may show.

The oracle follows two guarantees: a key shows only the user that it was issued for, and logouts are final.
"""

from contextlib import suppress
from dataclasses import dataclass, field

from browsing import new_user
from django.conf import settings
from django.contrib import auth
from django.http import HttpRequest, HttpResponse
from django.test import override_settings
from django_site import User
from support import EU, US, eventually, succeeds

import sojourn
from sojourn import django as engine

USER = "_auth_user_id"
REGIONS = {"eu": EU, "us": US}
ACTIONS = {"copy": 2, "login": 3, "assign": 2, "cycle": 7, "note": 2, "logout": 1, "logout_others": 3, "logout_all": 1}


def in_region(region):
    return override_settings(SOJOURN={**settings.SOJOURN, "URL": REGIONS[region]})


def random_step(rng):
    """Returns a browser, a region, an action and a user. Each browser mostly stays in its own region."""
    browser = rng.randrange(2)
    region = list(REGIONS)[browser if rng.random() < 0.8 else 1 - browser]
    return browser, region, *rng.choices(list(ACTIONS), ACTIONS.values()), rng.randrange(2)


def replicate_global_logouts():
    """A receipt also covers the earlier logouts of its node."""
    for region in REGIONS:
        with in_region(region):
            assert not engine.end_all_sessions(User(pk=0), wait="all").pending_regions


@dataclass
class Grant:
    """What a key was issued for. Renewed keys share their `login`."""

    user: str
    login: object = field(default_factory=object)
    logged_out_in: set = field(default_factory=set)
    replaced_in: set = field(default_factory=set)


class Pair:
    """Two browsers and two users, on either engine."""

    def __init__(self, middleware):
        self.middleware = middleware
        self.is_sojourn = middleware.SessionStore is engine.SessionStore
        self.users = [str(new_user()), str(new_user())]
        self.cookies = [{}, {}]
        self.grants = {}

    def play(self, browser, region, action, user, *, is_connected):
        if action == "copy":
            self.cookies[browser] = dict(self.cookies[1 - browser])
            return
        request = HttpRequest()
        request.COOKIES = self.cookies[browser]
        with in_region(region):
            self.middleware.process_request(request)
            old = self.grants[request.session.session_key] if USER in request.session else None
            if old is None and action != "assign":
                action = "login"
            self.run_view(request, action, self.users[user], "all" if is_connected else None)
            response = self.middleware.process_response(request, HttpResponse())
            cookies = {**request.COOKIES, **{name: cookie.value for name, cookie in response.cookies.items()}}
            self.cookies[browser] = {name: value for name, value in cookies.items() if value}
            key = cookies["sessionid"]
            if action not in ("logout", "logout_all"):
                assert self.middleware.SessionStore(key).get(USER) == request.session[USER], "a false logout"
        if key and key != request.COOKIES.get("sessionid"):
            self.record_new_key(key, request.session[USER], old, region)
        if action.startswith("logout"):
            self.record_logout(action, key, old, region)

    def run_view(self, request, action, user, wait):
        session = request.session
        match action:
            case "login":
                auth.login(request, User(pk=int(user)))
            case "assign":
                session.cycle_key()
                session.update({"note": user, auth.HASH_SESSION_KEY: User().get_session_auth_hash()})
                session[USER] = user
            case "cycle":
                session.cycle_key()
            case "note":
                session["note"] = session[USER]
            case "logout":
                auth.logout(request)
            case _:
                self.end_all_sessions(session[USER], session if action == "logout_others" else None, wait)

    def end_all_sessions(self, user, keep, wait):
        if self.is_sojourn:
            engine.end_all_sessions(User(pk=user), keep=keep, wait=wait)
            return
        for session in map(self.middleware.SessionStore, self.grants.keys() - {keep and keep.session_key}):
            if session.get(USER) == user:
                session.delete()

    def record_new_key(self, key, user, old, region):
        assert key not in self.grants, "a key was issued twice"
        is_renewal = old and old.user == user
        self.grants[key] = Grant(user, old.login, set(old.logged_out_in)) if is_renewal else Grant(user)
        if old:
            old.replaced_in.add(region)

    def record_logout(self, action, callers_key, caller, region):
        for key, grant in self.grants.items():
            is_covered = grant.login is caller.login if action == "logout" else grant.user == caller.user
            if is_covered and not (action == "logout_others" and key == callers_key):
                grant.logged_out_in.add(region)

    def check(self, *, is_connected):
        """Presents every key in both regions, and returns which user each browser is there."""
        shown = []
        for region in REGIONS:
            with in_region(region):
                users = {key: self.check_key(key, region, is_connected) for key in self.grants}
            shown += [users.get(cookies.get("sessionid")) for cookies in self.cookies]
        return [user and self.users.index(user) for user in shown]

    def check_key(self, key, region, is_connected):
        grant = self.grants[key]
        if is_connected:
            for regions in filter(None, (grant.logged_out_in, grant.replaced_in)):
                regions.update(REGIONS)
            if self.is_sojourn:
                # This read stores the other region's writes.
                with suppress(sojourn.SessionGoneError):
                    eventually(lambda: succeeds(engine.get_client().get, key, consistency="all"))
        fields = self.middleware.SessionStore(key).load()
        if fields:
            assert fields[USER] == fields.get("note", grant.user) == grant.user, f"another user in {region}"
            assert region not in grant.logged_out_in, f"a key outlives a logout in {region}"
            assert region not in grant.replaced_in, f"a key outlives its replacement in {region}"
        return fields.get(USER)
