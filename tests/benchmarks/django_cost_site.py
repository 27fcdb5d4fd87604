"""For each path on stdin, prints the CPU microseconds per request. The argument is the session store's URL.

It calls the WSGI application directly, with only the session middleware, so nothing else dilutes the ratio.
"""

import io
import sys
import time

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

REQUESTS = 300


def view(request: HttpRequest, action: str) -> HttpResponse:
    if action == "login":
        request.session.update({"_auth_user_id": "1", "count": 0, **{f"field{index}": "a" * 64 for index in range(6)}})
    elif action == "write":
        request.session["count"] += 1
    return HttpResponse(request.session["count"])


urlpatterns = [path("<action>", view)]


def main(url: str) -> None:
    if url.startswith("redis:"):
        store: dict[str, object] = {
            "SESSION_ENGINE": "django.contrib.sessions.backends.cache",
            "MIDDLEWARE": ["django.contrib.sessions.middleware.SessionMiddleware"],
            "CACHES": {"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}},
        }
    else:
        store = {
            "SESSION_ENGINE": "sojourn.django",
            "MIDDLEWARE": ["sojourn.django.SessionMiddleware"],
            "SOJOURN": {"URL": url},
        }
    settings.configure(SECRET_KEY="test", ROOT_URLCONF=__name__, DEBUG_PROPAGATE_EXCEPTIONS=True, **store)
    application = get_wsgi_application()
    cookies: dict[str, str] = {}

    def visit(target: str) -> int:
        header = "; ".join(f"{name}={value}" for name, value in cookies.items())
        environ = {"REQUEST_METHOD": "GET", "PATH_INFO": target, "HTTP_COOKIE": header, "wsgi.input": io.BytesIO()}
        response = application(environ, lambda *_: None)
        response.close()
        cookies.update({name: cookie.value for name, cookie in response.cookies.items()})
        return int(response.content)

    visit("/login")
    for target in map(str.strip, sys.stdin):
        started = time.process_time()
        counts = {visit(target) for _ in range(REQUESTS)}
        assert len(counts) == (REQUESTS if target == "/write" else 1)
        print((time.process_time() - started) * 1e6 / REQUESTS, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
