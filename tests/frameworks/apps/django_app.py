"""A Django application whose sessions are in the cache of another region for each request."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable

import django
from browser import browse
from django.conf import settings
from django.contrib.auth import SESSION_KEY
from django.core.management import call_command
from django.http import HttpRequest, HttpResponse
from django.test import Client
from django.urls import path
from documented import settings_for

PORTS = os.environ["REDIS_PORTS"].split(",")
STORE = os.environ["STORE"]
meanwhile: list[Callable[[], str]] = []
answers: list[str] = []


def login(request: HttpRequest) -> HttpResponse:
    """A new key, as Django's own login makes it."""
    request.session.cycle_key()
    request.session[SESSION_KEY] = "ada"
    return HttpResponse("in")


def me(request: HttpRequest) -> HttpResponse:
    """Who is logged in."""
    return HttpResponse(request.session.get(SESSION_KEY, "nobody"))


def count(request: HttpRequest) -> HttpResponse:
    """Changes the session."""
    request.session["count"] = request.session.get("count", 0) + 1
    return HttpResponse(str(request.session["count"]))


def logout(request: HttpRequest) -> HttpResponse:
    """Ends it."""
    request.session.flush()
    return HttpResponse("out")


def late(request: HttpRequest) -> HttpResponse:
    """Reads the session, waits for another request, and changes it."""
    request.session["late"] = True
    answers.append(meanwhile.pop()())
    return HttpResponse("late")


urlpatterns = [path(view.__name__, view) for view in (login, me, count, logout, late)]


def main() -> None:
    """One browser, whose cookies go with it."""
    backend = {"BACKEND": "django_redis.cache.RedisCache"} if STORE == "django-redis" else {}
    engine = settings_for(PORTS[0])["SESSION_ENGINE"]
    settings.configure(
        SECRET_KEY="a secret",
        ALLOWED_HOSTS=["*"],
        ROOT_URLCONF=__name__,
        CACHES={port: settings_for(port)["CACHES"]["default"] | backend for port in PORTS}
        | {"default": {"BACKEND": "django.core.cache.backends.dummy.DummyCache"}},
        SESSION_ENGINE="django.contrib.sessions.backends.cached_db" if STORE == "cached_db" else engine,
        INSTALLED_APPS=["django.contrib.sessions"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    )
    django.setup()
    call_command("migrate", verbosity=0)
    browser = Client(raise_request_exception=False)

    def ask(page: str, turn: int) -> str:
        settings.SESSION_CACHE_ALIAS = PORTS[turn % len(PORTS)]
        return browser.get(f"/{page}").content.decode()

    def play_late(other: Callable[[], str]) -> str:
        meanwhile.append(other)
        before = browser.cookies.copy()
        ask("late", 0)
        browser.cookies = before
        return answers.pop()

    browse(ask, play_late)
    if STORE == "cached_db":
        # Its database keeps a session that has ended in the cache.
        return
    ask("login", 0)
    logout_everywhere = ["principal", "logout", "ada", "--namespace", "redis", "--wait", "all"]
    sojourn = [os.environ["SOJOURN"], "--data", os.environ["CLUSTER"]]
    subprocess.run([*sojourn, *logout_everywhere], check=True, capture_output=True)
    if ask("me", 1) != "nobody":
        sys.exit("a logout everywhere has not ended the session")


if __name__ == "__main__":
    sys.modules.setdefault(__name__, sys.modules["__main__"])
    main()
