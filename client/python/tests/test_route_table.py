"""The partition function, and which of a cluster's URLs a client accepts."""

import pytest

from sojourn._config import endpoint
from sojourn._routes import RouteTable, partition, token_partition


@pytest.mark.parametrize(
    ("namespace", "session_id", "expected"),
    [
        ("default", "abc", [178, 22832]),
        ("shop", "abc", [235, 30149]),
        ("shop", "Zm9vYmFyLXNlc3Npb24taWQ~AAAAAAAAAAAAAAAA", [226, 28940]),
        ("default", "edge-156564", [255, 32767]),
    ],
)
def test_partition(namespace, session_id, expected):
    assert [partition(namespace, session_id, count) for count in (256, 32768)] == expected


@pytest.mark.parametrize("token", ["", "a", "a.b.c", "a.é.c", "a.e30.c", "a.W10.c", "a.eyJzaWQiOiJ4In0.c"])
def test_a_malformed_token_has_no_partition(token):
    assert token_partition(token, 256) is None


@pytest.mark.parametrize(
    ("configured", "advertised", "is_accepted"),
    [
        ("https://lb.example", "https://a.example:7301", True),
        ("https://localhost", "https://127.0.0.1:7301", True),
        ("http://localhost", "http://127.0.0.1:7301", True),
        ("https://localhost", "http://127.0.0.1:7301", False),
        ("https://lb.example", "http://a.example:7301", False),
        ("https://lb.example", "https://127.0.0.1:7301", False),
        ("http://localhost", "http://a.example:7301", False),
        ("https://lb.example", "https://ada@a.example", False),
    ],
)
def test_an_advertised_url_must_be_as_safe_as_the_configured_one(configured, advertised, is_accepted):
    message = {"epoch": 1, "nodes": [{"id": "a", "url": advertised}], "partitions": [[0]]}
    assert bool(RouteTable().updated(endpoint(configured), message).partitions[0]) == is_accepted
