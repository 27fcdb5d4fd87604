"""Reads a JSON list of Cookie headers, and prints the session keys that Django finds under WSGI and ASGI."""

import io
import json
import sys

from django.conf import settings
from django.core.handlers.asgi import ASGIRequest
from django.core.handlers.wsgi import WSGIRequest


def session_keys(header: str) -> list[str | None]:
    wsgi = WSGIRequest({"REQUEST_METHOD": "GET", "wsgi.input": io.BytesIO(), "HTTP_COOKIE": header})
    asgi = ASGIRequest({"method": "GET", "path": "/", "headers": [(b"cookie", header.encode("latin-1"))]}, io.BytesIO())
    return [request.COOKIES.get("sid") for request in (wsgi, asgi)]


settings.configure()
print(json.dumps([session_keys(header) for header in json.load(sys.stdin)]))
