"""An HTTP client that sends headers exactly as given."""

import http.client
import json
import ssl
from collections.abc import Iterable
from typing import NamedTuple

from tests.support.polling import DEADLINE_S
from tests.support.ports import Endpoint, open_socket


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def fetch(
    endpoint: Endpoint,
    path: str,
    headers: Iterable[tuple[str, str]] = (),
    body: bytes | None = None,
    *,
    tls: ssl.SSLContext | None = None,
    timeout: float = DEADLINE_S,
) -> Response:
    """Sends a GET, or a POST if there is a body, on its own connection. Header names can repeat."""
    with open_socket(endpoint, timeout, tls) as stream:
        connection = http.client.HTTPConnection(*stream.getpeername())
        connection.sock = stream
        connection.putrequest("GET" if body is None else "POST", path)
        for name, value in headers:
            connection.putheader(name, value)
        if body is not None:
            connection.putheader("Content-Length", str(len(body)))
        connection.endheaders(body)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read())


def call_api(port: int, api_key: str, method: str, request: object, tls: ssl.SSLContext | None = None) -> Response:
    """Sends JSON to a node's HTTP port. `method` includes the full name of the service."""
    headers = [("Authorization", f"Bearer {api_key}"), ("Content-Type", "application/json")]
    return fetch(port, f"/{method}", headers, json.dumps(request).encode(), tls=tls)
