"""A Django site whose view runs the steps in the request body. As a script, it serves until its stdin closes."""

import json
import os
import socket
import sys
import threading
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import django
from asgiref.sync import async_to_sync
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path
from support import PATIENT

settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "django.contrib.sessions"],
    # Only for Django's own session engines. The `database` fixture names the file.
    DATABASES={
        "default": {"ENGINE": "django.db.backends.sqlite3", "OPTIONS": {"init_command": "PRAGMA synchronous=0"}}
    },
    MIDDLEWARE=["sojourn.django.SessionMiddleware"],
    AUTHENTICATION_BACKENDS=[f"{__name__}.Backend"],
    SESSION_ENGINE="sojourn.django",
    SOJOURN={
        "NAMESPACE": "shop",
        **{name.upper(): value for name, value in PATIENT.items()},
        **json.loads(os.environ.get("SITE_OPTIONS", "{}")),
    },
    LOGGING={"version": 1, "root": {"handlers": ["out"]}, "handlers": {"out": {"class": "logging.StreamHandler"}}},
)
django.setup()

from django.contrib import auth  # noqa: E402
from django.contrib.auth.backends import BaseBackend  # noqa: E402
from django.contrib.auth.models import User, update_last_login  # noqa: E402

from sojourn.django import end_all_sessions  # noqa: E402

# The site has no user table.
auth.user_logged_in.disconnect(update_last_login, dispatch_uid="update_last_login")
passwords = {}


class Backend(BaseBackend):
    def get_user(self, user_id):
        return User(pk=user_id, password=passwords.get(user_id, ""))


def change_password(request, update_hash):
    user_id = int(request.session[auth.SESSION_KEY])
    passwords[user_id] = "changed"
    request.user = Backend().get_user(user_id)
    update_hash(request, request.user)


def pause(port):
    """Tells the test that the request has come this far, and waits until the test hangs up."""
    with socket.create_connection(("127.0.0.1", port)) as test:
        test.recv(1)


def run_steps(request):
    session = request.session
    steps = {
        "load": session.keys,
        "set": session.__setitem__,
        "login": lambda user: auth.login(request, User(pk=user)),
        "logout": lambda: auth.logout(request),
        "logout_others": lambda: end_all_sessions(User(pk=session[auth.SESSION_KEY]), keep=session),
        "cycle": session.cycle_key,
        "acycle": async_to_sync(session.acycle_key),
        "alogout": lambda: async_to_sync(auth.alogout)(request),
        "flush": session.flush,
        "clear": session.clear,
        "delete": session.delete,
        "change_password": lambda: change_password(request, auth.update_session_auth_hash),
        "achange_password": lambda: change_password(request, async_to_sync(auth.aupdate_session_auth_hash)),
        "get_user": lambda: auth.get_user(request),
        "aget_user": lambda: async_to_sync(auth.aget_user)(request),
        "ensure": lambda: session.exists(session.session_key) or session.create(),
        "set_expiry": session.set_expiry,
        "pause": pause,
    }
    for name, *arguments in json.loads(request.body):
        steps[name](*arguments)
    return JsonResponse(dict(session.items()))


urlpatterns = [path("", run_steps)]


class Server(ThreadingMixIn, WSGIServer):
    request_queue_size = 128
    daemon_threads = True


class QuietHandler(WSGIRequestHandler):
    def log_message(self, *_):
        pass


if __name__ == "__main__":
    server = make_server("127.0.0.1", 0, get_wsgi_application(), Server, QuietHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print(server.server_port, flush=True)
    sys.stdin.read()
