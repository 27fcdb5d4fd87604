"""A Django site whose view runs the steps in the request body. As a script, it serves until its stdin closes."""

import json
import socket
import sys
import threading
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import django
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path
from support import PATIENT

settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"],
    MIDDLEWARE=["sojourn.django.SessionMiddleware"],
    SESSION_ENGINE="sojourn.django",
    SOJOURN={"NAMESPACE": "shop", **{name.upper(): value for name, value in PATIENT.items()}},
    LOGGING={"version": 1, "root": {"handlers": ["out"]}, "handlers": {"out": {"class": "logging.StreamHandler"}}},
)
django.setup()

from django.contrib import auth  # noqa: E402
from django.contrib.auth.models import User, update_last_login  # noqa: E402

# The site has no database.
auth.user_logged_in.disconnect(update_last_login, dispatch_uid="update_last_login")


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
        "cycle": session.cycle_key,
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
