"""A Django application on PORT, with its sessions in the cache at REDIS_URL."""

from __future__ import annotations

import os
from wsgiref.simple_server import make_server

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path


def login(request: HttpRequest) -> HttpResponse:
    """Rotates the session key, as Django's own login does."""
    request.session.cycle_key()
    request.session["user"] = request.POST["user"]
    return HttpResponse()


def me(request: HttpRequest) -> HttpResponse:
    """Returns the logged-in user."""
    return HttpResponse(request.session.get("user", "nobody"))


def visit(request: HttpRequest) -> HttpResponse:
    """Writes the session."""
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(str(request.session["visits"]))


def logout(request: HttpRequest) -> HttpResponse:
    """Deletes the session."""
    request.session.flush()
    return HttpResponse()


urlpatterns = [path(view.__name__, view) for view in (login, me, visit, logout)]

if __name__ == "__main__":
    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": os.environ["REDIS_URL"]}
    settings.configure(
        SECRET_KEY="a secret",
        ALLOWED_HOSTS=["127.0.0.1"],
        ROOT_URLCONF=__name__,
        CACHES={"default": cache | {"KEY_PREFIX": "shop"}},
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    )
    make_server("127.0.0.1", int(os.environ["PORT"]), get_wsgi_application()).serve_forever()
