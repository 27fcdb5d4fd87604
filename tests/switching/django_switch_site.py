"""A site that keeps its sessions in STORE_URL, in Sojourn, or in both while it switches at SWITCH_AT."""

import os
from typing import Any
from urllib.parse import urlsplit

from django.conf import settings
from django.contrib.auth import SESSION_KEY
from django.core.management import call_command
from django.core.servers.basehttp import run
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

store = urlsplit(os.environ.get("STORE_URL", ""))
options: dict[str, Any] = {
    "SESSION_ENGINE": "django.contrib.sessions.backends.cache",
    "MIDDLEWARE": ["django.contrib.sessions.middleware.SessionMiddleware"],
}
if store.scheme == "postgresql":
    address = {"NAME": "postgres", "USER": store.username, "HOST": store.hostname, "PORT": store.port}
    options["DATABASES"] = {"default": {"ENGINE": "django.db.backends.postgresql", **address}}
    options["SESSION_ENGINE"] = "django.contrib.sessions.backends.db"
elif store.scheme:
    backend, location = {
        "redis": ("redis.RedisCache", store.geturl()),
        "memcached": ("memcached.PyMemcacheCache", store.netloc),
    }[store.scheme]
    options["CACHES"] = {"default": {"BACKEND": f"django.core.cache.backends.{backend}", "LOCATION": location}}
if "SOJOURN_URL" in os.environ:
    # On a loaded machine, a timeout would make a session look unreachable.
    options["SOJOURN"] = {"CAUSAL_WAIT": 30, "PREVIOUS_TIMEOUT": 30, "TIMEOUT": 30, "ATTEMPT_TIMEOUT": 30}
    if store.scheme:
        options["SOJOURN"] |= {"PREVIOUS_ENGINE": options["SESSION_ENGINE"], "SWITCH_AT": os.environ["SWITCH_AT"]}
    options |= {"SESSION_ENGINE": "sojourn.django", "MIDDLEWARE": ["sojourn.django.SessionMiddleware"]}
applications = ["django.contrib.sessions"]
settings.configure(DEBUG=True, SECRET_KEY="example", ROOT_URLCONF=__name__, INSTALLED_APPS=applications, **options)
copies: dict[str, Any] = {}


def login(request, user):
    request.session.cycle_key()
    request.session[SESSION_KEY] = user
    return buy(request, "empty")


def me(request):
    user = request.session.get(SESSION_KEY)
    return HttpResponse(f"{user} {request.session['cart']}" if user else "nobody")


def buy(request, item):
    request.session["cart"] = item
    return HttpResponse("ok")


def logout(request):
    request.session.flush()
    return HttpResponse("ok")


def logout_everywhere(_request, user):
    from sojourn.django import get_client

    get_client().end_all_sessions(user, wait="all")
    return HttpResponse("ok")


def copy(request):
    copies[request.session[SESSION_KEY]] = request.session
    return HttpResponse("ok")


def restore(_request, user):
    """Brings a deleted session back, as a failover of the store to a lagging replica does."""
    copies[user].delete()
    copies[user].save(must_create=True)
    return HttpResponse("ok")


urlpatterns = [
    path("login/<user>", login),
    path("me", me),
    path("buy/<item>", buy),
    path("logout", logout),
    path("logout-everywhere/<user>", logout_everywhere),
    path("copy", copy),
    path("restore/<user>", restore),
]
application = get_wsgi_application()
if store.scheme == "postgresql":
    call_command("migrate", verbosity=0)
run("127.0.0.1", int(os.environ["PORT"]), application, threading=True)
