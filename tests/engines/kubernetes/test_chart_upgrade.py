"""Upgrades an installation of the previous release's chart and image, and then enables the newer features."""

import json
import ssl
import threading

import pytest

from tests.engines.kubernetes.engine import (
    GRANTS,
    GUIDE,
    HOST_ADDRESS,
    IMAGE,
    SERVICE,
    TIMEOUT_S,
    Engine,
    wait_on_kubernetes,
)
from tests.manifests.previous_chart import previous_chart
from tests.support.provider import Provider
from tests.support.resp import Client

VALUES = {
    "image": {"repository": IMAGE, "tag": "previous"},
    "region": "eu",
    "grants": GRANTS,
    "clients": [{"name": "shop", "namespace": "shop-eu"}],
    "backup": {"enabled": True, "volume": {"emptyDir": {}}},
}

pytestmark = pytest.mark.scenario


def redis(engine: Engine, *command: str) -> object:
    with engine.connect_to_redis("eu", SERVICE) as connection, Client(connection) as client:
        client.text("AUTH", engine.secret("shop-eu", "sojourn-client-shop")["redis-password"])
        return client.text(*command)


def exposure(engine: Engine) -> list[object]:
    """What determines the open ports and the credentials."""
    objects = engine.get("eu", "service/sojourn", "service/sojourn-nodes", "networkpolicy/sojourn", "configmap/sojourn")
    return [engine.secret("shop-eu", "sojourn-client-shop"), *(it.get("spec") or it["data"] for it in objects["items"])]


@pytest.fixture(scope="module", autouse=True)
def previous_release(pytestconfig, request):
    if not pytestconfig.option.old_binaries:
        pytest.skip("pass --old-binaries")
    engine = request.getfixturevalue("engine")
    engine.import_sojourn(pytestconfig.option.old_binaries.resolve(), "previous")
    (engine.sandbox.home / "values.yaml").write_text(json.dumps(VALUES))
    engine.sandbox.run("kubectl", "create", "namespace", "shop-eu")
    options = ["--namespace=eu", "--create-namespace", "--values=values.yaml", "--wait", f"--timeout={TIMEOUT_S}s"]
    engine.sandbox.run("helm", "install", "sojourn", previous_chart(), *options)
    redis(engine, "SET", "cart", "fig", "EX", "7200")


@pytest.fixture
def provider(engine):
    """An OIDC provider with a private CA. It borrows the certificate of the test's Kubernetes API."""
    home = engine.sandbox.home
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(home / "api.crt", home / "api.key")
    with engine.sandbox.in_network(lambda: Provider(home / "provider.key", HOST_ADDRESS)) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.url = server.url.replace("http:", "https:")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        engine.kubectl("eu", "create", "secret", "generic", "sso-ca", "--from-file=ca.crt")
        yield server
        server.shutdown()


@pytest.mark.parametrize("values", ["--reuse-values", "--reset-then-reuse-values", "--values=values.yaml"])
def test_unchanged_values_open_no_port(engine: Engine, values: str) -> None:
    before = exposure(engine)
    assert "The HTTP port is closed" in engine.helm("upgrade", "eu", values)
    assert exposure(engine) == before
    assert redis(engine, "GET", "cart") == "fig"


def test_new_image_opens_no_port(engine: Engine, version: str) -> None:
    before = exposure(engine)
    engine.follow(GUIDE, "Rolling restarts and upgrades", {"NEW": version})
    assert exposure(engine) == before
    assert redis(engine, "GET", "cart") == "fig"
    with pytest.raises(ConnectionRefusedError):
        engine.sandbox.connect(engine.get("eu", "pod", "sojourn-eu-0")["status"]["podIP"], 7301)


def test_gateway_provider_and_operations_tls(engine: Engine, provider: Provider) -> None:
    changes = {
        '"https://sso.example.com"': f'"{provider.url}", "jwks_uri": "{provider.url}/keys", "caSecret": "sso-ca"',
        "--wait": "--wait --set operations.tls=true",
    }
    engine.follow(GUIDE, "Gateways and OIDC providers", changes)
    assert engine.fetch("/readyz", host="sojourn-eu-0.sojourn-nodes.eu.svc.cluster.local", port=7081).status == 200

    key = engine.secret("shop-eu", "sojourn-client-shop")["api-key"]
    login = {"setAuth": {"principal": "ada", "level": 1}, "setAttributes": {"oidc_sid": {"text": "login-1"}}}
    created = engine.create_session(key, changes=login)
    assert created.status == 200, created.body
    headers = {"Sojourn-Api-Key": key, "Cookie": f"connect.sid=s:{json.loads(created.body)['sessionId']}.signature"}
    assert engine.fetch("/gateway/shop", headers).headers["Sojourn-User"] == "ada"
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    logout = engine.fetch("/oidc/sso/backchannel-logout", form, f"logout_token={provider.logout_token('login-1')}")
    assert logout.status == 200, logout.body
    wait_on_kubernetes("the gateway rejects the session", lambda: engine.fetch("/gateway/shop", headers).status == 401)


def test_api_key_rotation(engine: Engine) -> None:
    old_key = engine.secret("shop-eu", "sojourn-client-shop")["api-key"]
    engine.follow(GUIDE, "Rotate a generated key")
    engine.wait_for_key(old_key, 401)
    engine.wait_for_key(engine.secret("shop-eu", "sojourn-client-shop")["api-key"], 200)
