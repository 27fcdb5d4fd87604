"""Tests the gateway configurations in deploy/.

Of the three nodes that they list, eu-1 is real, eu-2 is down, and eu-3 reports that it is not ready.
"""

import base64
import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest

from tests.http_api.gateway import ALL_NODES_TWICE, FILES, NODE_HOSTS, Gateway, cookie, wait_until_health_checked
from tests.http_api.servers import recording, self_signed_certificate
from tests.support.cluster import NAMESPACE
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import run
from tests.support.web import fetch

IDENTITY = ["Sojourn-User", "Sojourn-Level", "Sojourn-Roles", "Sojourn-Session", "Sojourn-Claims", "Authorization"]
# Each header twice, and in the spelling that WSGI and CGI treat as the same. nginx rejects a second Authorization.
FORGED = [(spelling, "forged") for name in IDENTITY[:-1] for spelling in [name, name.lower(), name.replace("-", "_")]]
FORGED.append(("Authorization", "Bearer forged"))
UNAVAILABLE = [500, 502, 503]
# Close to the limit of 4 KiB for claims, so the response headers exceed the default buffer of nginx.
PLAN = {"name": "pro", "features": ["x" * 100] * 38}
BURST_REQUESTS = 200


def create(cluster, region="eu", roles=("admin", "billing"), **fields):
    attributes = {"tenant": {"text": "acme"}, "plan": {"json": json.dumps(PLAN)}, "cart": {"text": "private"}}
    changes = {"setAuth": {"principal": "ada", "level": 2, "roles": roles}, "setAttributes": attributes}
    return cluster.call(region, "Create", changes=changes, **fields)


def identity_headers(request):
    """The headers that an application could take for the user's identity, as sorted pairs."""
    pairs = [(name.title(), value) for name, value in request.headers.items() if value]
    return sorted(pair for pair in pairs if re.match("Sojourn|Authorization", pair[0]))


@contextmanager
def fake_node(cluster, name, status, certificate):
    host = NODE_HOSTS[name]
    with (
        recording(host, cluster.nodes[0].operations_port, status),
        recording(host, cluster.nodes[0].api_port, status, certificate) as api,
    ):
        yield api


@pytest.fixture(scope="module")
def application():
    with recording("127.0.0.1", reserve_ports(), 200) as server:
        yield server


def create_api_key(cluster):
    key = cluster.cli("api-key", "create", "gateway")
    request = partial(
        fetch, cluster.nodes[0].api_port, "/gateway/shop", [("Sojourn-Api-Key", key)], tls=cluster.tls_context()
    )
    wait_until("eu-1 has loaded the new key", lambda: request().status == 401)
    return key


@pytest.fixture(scope="module")
def cluster(cluster):
    cluster.cli("policy", "set", NAMESPACE, "--token-claims", "tenant,plan", "--region", "eu")
    with fake_node(cluster, "eu-3", 503, cluster.data / "tls/eu-1.pem"):
        yield cluster


@pytest.fixture(scope="module")
def api_key(cluster):
    return create_api_key(cluster)


@pytest.fixture(scope="module", params=FILES)
def kind(request):
    return request.param


@pytest.fixture(scope="module")
def gateway(kind, cluster, application, api_key):
    with Gateway(kind, cluster, application, api_key).started() as gateway:
        wait_until_health_checked(gateway)
        yield gateway


@pytest.fixture
def cookie_during_outage(cluster, gateway):
    """The cookie of a live session, while eu-1 is down."""
    headers = cookie(create(cluster)["sessionId"])
    cluster.cli("node", "kill", "eu-1")
    yield headers
    cluster.cli("node", "restart", "eu-1")
    cluster.settle()
    wait_until_health_checked(gateway)


def test_passes_identity(gateway, cluster, scripts):
    created = create(cluster)
    seen = gateway.admit(cookie(created["sessionId"]))
    key = base64.b64decode(created["session"]["feedKey"]).hex()
    assert [seen.headers[name] for name in IDENTITY[:4]] == ["ada", "2", "admin,billing", key], "identity headers"
    claims = json.loads(base64.urlsafe_b64decode(seen.headers["Sojourn-Claims"] + "=="))
    assert claims == {"tenant": "acme", "plan": PLAN}, "Sojourn-Claims"

    token = seen.headers["Authorization"].removeprefix("Bearer ")
    verify = ["node", scripts / "verify_token.mjs", "https://sessions.example", "shop-backend"]
    payload = json.loads(run(*verify, stdin=token, env=cluster.environment()))
    expected = {"sub": "ada", "sid": key, "tenant": "acme", "plan": PLAN, "cart": None}
    assert {name: payload.get(name) for name in expected} == expected, "the token's claims"


def test_reuses_a_token_only_until_its_claims_change(gateway, cluster):
    session_id = create(cluster)["sessionId"]

    def claims():
        token = gateway.admit(cookie(session_id)).headers["Authorization"]
        return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))

    wait_until("a token is reused", lambda: len({claims()["jti"] for _ in range(8)}) < 8)
    changes = {"setAttributes": {"tenant": {"text": "other"}}}
    cluster.call("eu", "Update", sessionId=session_id, changes=changes, options={"consistency": "CONSISTENCY_ALL"})
    assert {claims()["tenant"] for _ in range(8)} == {"other"}


def test_rejects_after_logout(gateway, cluster):
    session_id = create(cluster, "us")["sessionId"]
    gateway.admit(cookie(session_id))
    cluster.call("us", "Revoke", sessionId=session_id, reason="logout", wait={"all": True})
    gateway.reject(cookie(session_id), [401])


def test_rejects_without_login(gateway, cluster):
    live = cookie(create(cluster)["sessionId"])
    anonymous = cookie(cluster.call("eu", "Create")["sessionId"])
    for headers in [[], FORGED, cookie("A" * 43), cookie("%"), anonymous, [*anonymous, *live], [*live, *anonymous]]:
        gateway.reject(headers, [401])
    gateway.reject([], [401], "/login/../orders")
    # These are the paths on which the gateways add their API key.
    for path in ["/_sojourn", "/gateway/shop"]:
        assert "Sojourn-User" not in gateway.request(path, live).headers, f"the browser reached the node at {path}"


def test_replaces_forged_headers(gateway, cluster):
    session = cookie(create(cluster, roles=[])["sessionId"])
    # A proxy drops the headers that `Connection` lists, which must not affect those that it adds itself.
    for extra in [FORGED, [("Sojourn.User", "forged")], [("Connection", ", ".join(IDENTITY))]]:
        seen = gateway.admit([*session, *extra])
        names = sorted(set(IDENTITY) - {"Sojourn-Roles"})
        assert [name for name, _ in identity_headers(seen)] == names, "identity headers"
        assert "forged" not in str(seen.headers), "a forged header reached the application"
    assert identity_headers(gateway.admit(FORGED, "/login")) == [], "identity headers on the login page"
    gateway.admit([*session, ("Sojourn-Api-Key", "forged")])


def test_forwards_requests_unchanged(gateway, cluster):
    headers = [*cookie(create(cluster)["sessionId"]), ("Sec-Fetch-Site", "cross-site")]
    path = "/orders/a%20b?next=/../x%2Fy&empty="
    body = os.urandom(500_000)
    seen = gateway.admit([*headers, ("Content-Type", "application/grpc")], path, body)
    assert (seen.method, seen.path, seen.body == body) == ("POST", path, True), "the POST request"
    assert gateway.admit(headers, "/?page=2").path == "/?page=2", "the path"


def test_extends_idle_timeout(gateway, cluster):
    # The node skips touches within 5% of the idle timeout, which is one second here.
    created = create(cluster, idleTimeoutMs=20_000)

    def is_extended():
        gateway.admit(cookie(created["sessionId"]))
        session = cluster.call("eu", "Get", sessionId=created["sessionId"])["session"]
        return int(session["expiresAtMs"]) > int(created["session"]["expiresAtMs"])

    wait_until("the idle deadline has moved", is_extended)


def burst_statuses(gateway, headers):
    with ThreadPoolExecutor(8) as pool:
        return set(pool.map(lambda _: gateway.request("/orders", headers).status, range(BURST_REQUESTS)))


def test_avoids_failed_nodes(gateway, cluster):
    assert burst_statuses(gateway, cookie(create(cluster)["sessionId"])) == {200}, "statuses"


def test_rejects_under_load(gateway):
    """Catches races that admit only some requests, such as the one in Traefik's retry middleware."""
    assert burst_statuses(gateway, []) == {401}, "statuses"


def test_checks_and_forwards_websockets(gateway, cluster, scripts):
    headers = {**dict(cookie(create(cluster)["sessionId"])), "Sojourn-User": "forged"}
    gateway.application.requests.clear()
    results = run("node", scripts / "websocket.mjs", f"ws://127.0.0.1:{gateway.port}/chat", json.dumps([headers, {}]))
    assert results.split() == ["hello", "401"]
    assert [seen.headers.get_all("Sojourn-User") for seen in gateway.application.requests] == [["ada"]]


def test_strips_forged_authorization_without_a_jwt(kind, cluster, application, api_key, stack):
    overrides = {"/gateway/shop": "/gateway/anonymous"}
    gateway = stack.enter_context(Gateway(kind, cluster, application, api_key, overrides).started())
    wait_until_health_checked(gateway)
    seen = gateway.admit([*cookie(cluster.call("eu", "Create")["sessionId"]), *FORGED])
    assert "forged" not in str(seen.headers), "a forged header reached the application"
    assert seen.headers["Authorization"] is None, "Authorization"


def test_rejects_certificate_for_another_name(kind, cluster, application, api_key, stack):
    overrides = {"sessions.example": "other.example"}
    gateway = stack.enter_context(Gateway(kind, cluster, application, api_key, overrides).started())
    headers = cookie(create(cluster)["sessionId"])
    # A single request could fail only because it went to a node that is down.
    for _ in ALL_NODES_TWICE:
        gateway.reject(headers, UNAVAILABLE)


def test_rejects_revoked_key(kind, cluster, application, stack):
    gateway = stack.enter_context(Gateway(kind, cluster, application, create_api_key(cluster)).started())
    wait_until_health_checked(gateway)
    headers = cookie(create(cluster)["sessionId"])
    gateway.admit(headers)
    cluster.cli("api-key", "revoke", gateway.api_key.split("_")[1])
    wait_until("the node has reloaded the keys", lambda: gateway.request("/orders", headers).status != 200)
    gateway.reject(headers, [403])


def test_fails_closed_when_sojourn_is_down(gateway, cookie_during_outage):
    gateway.reject(cookie_during_outage, UNAVAILABLE)


def test_rejects_certificate_from_another_ca(gateway, cluster, cookie_during_outage, stack):
    certificate = self_signed_certificate(cluster.directory / "impostor.pem", "localhost")
    impostor = stack.enter_context(fake_node(cluster, "eu-2", 200, certificate))
    closed_before = impostor.closed_connections

    def has_tried():
        gateway.reject(cookie_during_outage, UNAVAILABLE)
        return impostor.closed_connections > closed_before

    wait_until("the gateway has connected to the impostor", has_tried)
    assert impostor.requests == [], "requests that reached the impostor"
