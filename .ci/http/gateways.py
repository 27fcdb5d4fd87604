"""Tests the gateway configurations in deploy/.

Of the three nodes that they list, eu-1 is real, eu-2 is down, and eu-3 reports that it is not ready.
"""

import base64
import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from urllib.parse import quote

from checks import expect, require, wait_until
from cluster import NAMESPACE, unused_ports
from gateway import FILES, NODE_HOSTS, Gateway
from servers import recording, self_signed_certificate

IDENTITY = ["Sojourn-User", "Sojourn-Level", "Sojourn-Roles", "Sojourn-Session", "Sojourn-Claims", "Authorization"]
# Each header twice, and in the spelling that WSGI and CGI treat as the same. nginx rejects a second Authorization.
FORGED = [(spelling, "forged") for name in IDENTITY[:-1] for spelling in [name, name.lower(), name.replace("-", "_")]]
FORGED.append(("Authorization", "Bearer forged"))
UNAVAILABLE = [500, 502, 503]
# Close to the limit of 4 KiB for claims, so the response headers exceed the default buffer of nginx.
PLAN = {"name": "pro", "features": ["x" * 100] * 38}
BURST_REQUESTS = 200
ALL_NODES_TWICE = range(2 * len(NODE_HOSTS))


def create(cluster, region="eu", roles=("admin", "billing"), **fields):
    attributes = {"tenant": {"text": "acme"}, "plan": {"json": json.dumps(PLAN)}, "cart": {"text": "private"}}
    changes = {"setAuth": {"principal": "ada", "level": 2, "roles": roles}, "setAttributes": attributes}
    return cluster.call(region, "Create", changes=changes, **fields)


def cookie(session_id):
    """The header that a browser sends for express-session's cookie."""
    return [("Cookie", f"theme=dark; connect.sid={quote(f's:{session_id}.signature', safe='')}")]


def identity_headers(request):
    """The headers that an application could take for the user's identity, as sorted pairs."""
    pairs = [(name.title(), value) for name, value in request.headers.items() if value]
    return sorted(pair for pair in pairs if re.match("Sojourn|Authorization", pair[0]))


def passes_identity(gateway, cluster, scripts):
    created = create(cluster)
    seen = gateway.admit(cookie(created["sessionId"]))
    key = base64.b64decode(created["session"]["feedKey"]).hex()
    expect([seen.headers[name] for name in IDENTITY[:4]], ["ada", "2", "admin,billing", key], "identity headers")
    claims = json.loads(base64.urlsafe_b64decode(seen.headers["Sojourn-Claims"] + "=="))
    expect(claims, {"tenant": "acme", "plan": PLAN}, "Sojourn-Claims")

    token = seen.headers["Authorization"].removeprefix("Bearer ")
    environment = {**os.environ, **cluster.environment()}
    verify = ["node", scripts / "verify_token.mjs", "https://sessions.example", "shop-backend"]
    done = subprocess.run(verify, input=token, env=environment, capture_output=True, text=True, check=False)
    require(done.returncode == 0, f"jose rejected the token: {done.stderr}")
    payload = json.loads(done.stdout)
    expected = {"sub": "ada", "sid": key, "tenant": "acme", "plan": PLAN, "cart": None}
    expect({name: payload.get(name) for name in expected}, expected, "the token's claims")


def rejects_after_logout(gateway, cluster):
    session_id = create(cluster, "us")["sessionId"]
    gateway.admit(cookie(session_id))
    cluster.call("us", "Revoke", sessionId=session_id, reason="logout", wait={"all": True})
    gateway.reject(cookie(session_id), [401])


def rejects_without_login(gateway, cluster):
    live = cookie(create(cluster)["sessionId"])
    anonymous = cookie(cluster.call("eu", "Create")["sessionId"])
    for headers in [[], FORGED, cookie("A" * 43), cookie("%"), anonymous, [*anonymous, *live], [*live, *anonymous]]:
        gateway.reject(headers, [401])
    gateway.reject([], [401], "/login/../orders")
    # These are the paths on which the gateways add their API key.
    for path in ["/_sojourn", "/gateway/shop"]:
        require("Sojourn-User" not in gateway.request(path, live).headers, f"the browser reached the node at {path}")


def replaces_forged_headers(gateway, cluster):
    session = cookie(create(cluster, roles=[])["sessionId"])
    # A proxy drops the headers that `Connection` lists, which must not affect those that it adds itself.
    for extra in [FORGED, [("Sojourn.User", "forged")], [("Connection", ", ".join(IDENTITY))]]:
        seen = gateway.admit([*session, *extra])
        names = sorted(set(IDENTITY) - {"Sojourn-Roles"})
        expect([name for name, _ in identity_headers(seen)], names, "identity headers")
        require("forged" not in str(seen.headers), "a forged header reached the application")
    expect(identity_headers(gateway.admit(FORGED, "/login")), [], "identity headers on the login page")
    gateway.admit([*session, ("Sojourn-Api-Key", "forged")])


def forwards_requests_unchanged(gateway, cluster):
    headers = [*cookie(create(cluster)["sessionId"]), ("Sec-Fetch-Site", "cross-site")]
    path = "/orders/a%20b?next=/../x%2Fy&empty="
    body = os.urandom(500_000)
    seen = gateway.admit([*headers, ("Content-Type", "application/grpc")], path, body)
    expect((seen.method, seen.path, seen.body == body), ("POST", path, True), "the POST request")
    expect(gateway.admit(headers, "/?page=2").path, "/?page=2", "the path")


def extends_idle_timeout(gateway, cluster):
    # The node skips touches within 5% of the idle timeout, which is one second here.
    created = create(cluster, idleTimeoutMs=20_000)

    def is_extended():
        gateway.admit(cookie(created["sessionId"]))
        session = cluster.call("eu", "Get", sessionId=created["sessionId"])["session"]
        return int(session["expiresAtMs"]) > int(created["session"]["expiresAtMs"])

    wait_until(is_extended, "the idle deadline has moved")


def burst_statuses(gateway, headers):
    with ThreadPoolExecutor(8) as pool:
        return set(pool.map(lambda _: gateway.request("/orders", headers).status, range(BURST_REQUESTS)))


def avoids_failed_nodes(gateway, cluster):
    expect(burst_statuses(gateway, cookie(create(cluster)["sessionId"])), {200}, "statuses")


def rejects_under_load(gateway):
    """Catches races that admit only some requests, such as the one in Traefik's retry middleware."""
    expect(burst_statuses(gateway, []), {401}, "statuses")


def serves_during_partition(gateway, cluster):
    gateway.reject(cookie("B" * 43), UNAVAILABLE)
    gateway.admit(cookie(create(cluster)["sessionId"]))


def strips_authorization(gateway, cluster):
    seen = gateway.admit([*cookie(cluster.call("eu", "Create")["sessionId"]), *FORGED])
    require("forged" not in str(seen.headers), "a forged header reached the application")
    expect(seen.headers["Authorization"], None, "Authorization")


def rejects_wrong_name(gateway, cluster):
    headers = cookie(create(cluster)["sessionId"])
    # A single request could fail only because it went to a node that is down.
    for _ in ALL_NODES_TWICE:
        gateway.reject(headers, UNAVAILABLE)


def rejects_revoked_key(gateway, headers):
    wait_until(lambda: gateway.request("/orders", headers).status != 200, "the node has reloaded the keys")
    gateway.reject(headers, [403])


def distrusts_impostor(gateway, headers, impostor):
    closed_before = impostor.closed_connections

    def has_tried():
        gateway.reject(headers, UNAVAILABLE)
        return impostor.closed_connections > closed_before

    wait_until(has_tried, "the gateway has connected to the impostor")
    expect(impostor.requests, [], "requests that reached the impostor")


@contextmanager
def fake_node(cluster, name, status, certificate):
    host = NODE_HOSTS[name]
    with (
        recording(host, cluster.operations_port, status),
        recording(host, cluster.ports["eu"], status, certificate) as api,
    ):
        yield api


@contextmanager
def started(cluster, application, api_key, overrides=None):
    with ExitStack() as stack:
        gateways = [Gateway(kind, cluster, application, api_key, overrides) for kind in FILES]
        for gateway in gateways:
            stack.enter_context(gateway.started())
        for gateway in gateways:
            gateway.wait_until_ready()
        yield gateways


def wait_until_nodes_accept(cluster, api_key):
    def status():
        return cluster.request("eu", "GET", "/gateway/shop", [("Sojourn-Api-Key", api_key)]).status

    wait_until(lambda: status() == 401, "eu-1 has loaded the new key")


def wait_until_health_checked(gateway):
    """Traefik uses all nodes until their first health check has finished."""
    what = f"{gateway.kind} uses only eu-1"
    wait_until(lambda: all(gateway.request("/", []).status == 401 for _ in ALL_NODES_TWICE), what)


def run_all(report, cluster, scripts):
    def each(gateways, name, test, *arguments):
        for gateway in gateways:
            report.run(f"{gateway.kind} {name}", test, gateway, *arguments)

    api_key = cluster.cli("api-key", "create", "gateway")
    cluster.cli("policy", "set", NAMESPACE, "--token-claims", "tenant,plan", "--region", "eu")
    wait_until_nodes_accept(cluster, api_key)
    with ExitStack() as stack:
        application = stack.enter_context(recording("127.0.0.1", unused_ports(1), 200))
        stack.enter_context(fake_node(cluster, "eu-3", 503, cluster.data / "tls/eu-1.pem"))
        with started(cluster, application, api_key, {"/gateway/shop": "/gateway/anonymous"}) as gateways:
            for gateway in gateways:
                wait_until_health_checked(gateway)
            each(gateways, "strips a forged Authorization if the node sends no JWT", strips_authorization, cluster)
        with started(cluster, application, api_key, {"sessions.example": "other.example"}) as gateways:
            each(gateways, "rejects a node certificate for another name", rejects_wrong_name, cluster)

        gateways = stack.enter_context(started(cluster, application, api_key))
        for gateway in gateways:
            wait_until_health_checked(gateway)
        each(gateways, "passes identity headers, and a JWT that jose verifies", passes_identity, cluster, scripts)
        each(gateways, "admits a session in eu, and rejects it after a logout in us", rejects_after_logout, cluster)
        each(gateways, "rejects missing, unknown, anonymous and duplicate cookies", rejects_without_login, cluster)
        each(gateways, f"rejects each of {BURST_REQUESTS} requests in a burst without a cookie", rejects_under_load)
        each(gateways, "replaces forged identity headers, and hides its API key", replaces_forged_headers, cluster)
        each(gateways, "forwards POST bodies and queries unchanged", forwards_requests_unchanged, cluster)
        each(gateways, "extends the idle timeout", extends_idle_timeout, cluster)
        each(gateways, "avoids nodes that are down or not ready", avoids_failed_nodes, cluster)

        cluster.cli("link", "isolate", "us")
        each(gateways, "returns 5xx only for unknown cookies during a partition", serves_during_partition, cluster)
        cluster.cli("link", "heal", "--all")

        headers = cookie(create(cluster)["sessionId"])
        cluster.cli("api-key", "revoke", api_key.split("_")[1])
        each(gateways, "rejects requests once its API key is revoked", rejects_revoked_key, headers)

        cluster.cli("node", "kill", "eu-1")
        each(gateways, "fails closed when Sojourn is down", Gateway.reject, headers, UNAVAILABLE)
        certificate = self_signed_certificate(cluster.directory / "impostor.pem", "localhost")
        with fake_node(cluster, "eu-2", 200, certificate) as impostor:
            each(gateways, "rejects a node certificate from another CA", distrusts_impostor, headers, impostor)
