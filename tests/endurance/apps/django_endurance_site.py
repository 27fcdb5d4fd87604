"""Django's login and logout with Sojourn's engine, on PORT. Every number is a user, so it needs no database."""

import os

from django.conf import settings
from django.contrib import auth
from django.core.servers.basehttp import run
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path


class Backend:
    def get_user(self, number):
        return auth.get_user_model()(pk=int(number), username=str(number))


def browse(request):
    request.session["cart"] = "fig"
    return HttpResponse()


def login(request):
    user = Backend().get_user(request.POST["username"])
    if request.user == user:
        # As after a password change
        request.session.cycle_key()
    else:
        auth.login(request, user)
    return HttpResponse()


def logout(request):
    auth.logout(request)
    return HttpResponse()


def visit(request):
    page = f"{request.user.get_username()}:{request.session.get('note', '')}"
    if request.user.is_authenticated and "note" in request.POST:
        request.session["note"] = request.POST["note"]
    return HttpResponse(page)


urlpatterns = [path(view.__name__, view) for view in (browse, login, logout)]
urlpatterns += [path(name, visit) for name in ("read", "write")]
settings.configure(
    SECRET_KEY="a secret",
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    AUTHENTICATION_BACKENDS=[f"{__name__}.Backend"],
    SESSION_ENGINE="sojourn.django",
    MIDDLEWARE=["sojourn.django.SessionMiddleware", "django.contrib.auth.middleware.AuthenticationMiddleware"],
    # Python's default handler then prints only warnings and errors.
    LOGGING_CONFIG=None,
)
application = get_wsgi_application()
auth.user_logged_in.disconnect(dispatch_uid="update_last_login")
run("127.0.0.1", int(os.environ["PORT"]), application, threading=True)
