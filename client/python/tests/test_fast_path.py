"""The blocking client's fast path for responses, compared with `http.client`."""

import http.client
import io
import random
from types import SimpleNamespace
from unittest import mock

from support import EU, PATIENT

import sojourn
from sojourn import _connection

INSERTIONS = [b"", b"\r", b"\n", b"\r\n", b" ", b"1", b":", b"\xff"]
HEADERS = [b"connection: close", b"Connection: close", b"transfer-encoding: chunked", b"content-length: 1", b"a: b"]


def test_fuzz_the_fast_path_agrees_with_the_standard_parser():
    plain_body = _connection.plain_body
    with mock.patch.object(_connection, "plain_body", wraps=plain_body) as spy, sojourn.Client(EU, **PATIENT) as client:
        client.create()
    original, attempt = spy.call_args.args
    assert plain_body(original, attempt), "a node's response must take the fast path"

    rng = random.Random(0)
    for _ in range(5_000):
        lines = original.split(b"\r\n")
        if rng.random() < 0.5:
            lines.insert(rng.randrange(len(lines)), rng.choice(HEADERS))
        received = b"\r\n".join(lines)
        position = rng.randrange(received.index(b"{") + 5)
        received = received[:position] + rng.choice(INSERTIONS) + received[position + rng.randrange(2) :]
        if (body := plain_body(received, attempt)) is not None:
            response = http.client.HTTPResponse(SimpleNamespace(makefile=lambda _, data=received: io.BytesIO(data)))
            response.begin()
            assert (response.status, response.will_close, response.read()) == (200, False, body), received
            assert response.getheader("sojourn-request-id", attempt.request_id).strip() == attempt.request_id
