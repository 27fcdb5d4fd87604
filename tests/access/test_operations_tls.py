"""TLS on the operations port, with curl and OpenSSL as clients."""

import json
import signal
import socket
from contextlib import suppress

import pytest

from tests.access import pki
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import run, run_combined

PASSWORD = "correct horse battery"
LOGIN = ("--include", "--header", "Content-Type: application/json", "--data", json.dumps({"password": PASSWORD}))
CURL = ("curl", "--silent", "--show-error", "--noproxy", "*")
# The start of a handshake record whose content never arrives.
PARTIAL_HELLO = b"\x16\x03\x01\x02\x00\x01"


@pytest.fixture
def cluster(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        password = tmp_path / "password"
        password.write_text(PASSWORD)
        cluster.configure(
            f"api.console_password_file = '{password}'\napi.token_clients.gateway = '{password}'\n"
            "node.bootstrap_wait_ms = 0\nmembership.partition_count = 8\n"
        )
        yield cluster


def add_settings(node, text):
    node.config.write_text(f"{node.config.read_text()}{text}\n")


def start(cluster, settings):
    (node,) = cluster.nodes
    add_settings(node, settings)
    node.start(cluster.binaries)
    wait_until("--health succeeds", lambda: not sojournd(node, "--health", status=None), interval=0.1)
    return node


def sojournd(node, flag, status=0):
    return run_combined("sojournd", "--config", node.config, "--without-systemd", flag, status=status)


def curl(node, path, *options):
    url = f"https://127.0.0.1:{node.operations_port}{path}"
    return run(*CURL, "--cacert", node.directory / "tls/ca.pem", *options, url)


def presents(node, certificate):
    shown = run("openssl", "s_client", "-connect", f"127.0.0.1:{node.operations_port}")
    return certificate.read_text().strip() in shown


def stall_handshake(node):
    stream = socket.create_connection(("127.0.0.1", node.operations_port), DEADLINE_S)
    stream.sendall(PARTIAL_HELLO)
    return stream


def wait_for_close(stream):
    with suppress(ConnectionResetError):
        assert stream.recv(1) == b""


def test_every_endpoint_uses_the_node_certificate_and_follows_its_renewal(cluster):
    node = start(cluster, "api.health_tls = true\ntransport.handshake_timeout_ms = 2000")
    with stall_handshake(node) as stalled:
        assert curl(node, "/readyz", "--tls-max", "1.2") == "ready\n"
        assert "sojourn_ready 1" in curl(node, "/metrics")
        assert json.loads(curl(node, "/.well-known/jwks.json"))["keys"]
        assert "; Secure" in curl(node, "/console/login", *LOGIN)
        assert "ready" not in run(*CURL, f"http://127.0.0.1:{node.operations_port}/readyz", status=None)

        session = cluster.call("eu", "Create")["sessionId"]
        form = ["--fail", "--user", f"gateway:{PASSWORD}", "--data", f"namespace=shop&token={session}"]
        assert json.loads(curl(node, "/introspect", *form)) == {"active": False}
        curl(node, "/revoke", *form)
        with pytest.raises(AssertionError, match="SESSION_REVOKED"):
            cluster.call("eu", "Get", sessionId=session)

        previous = pki.certificate_of(node).read_text()
        run("sojourn", "prepare", cluster.data, "--renew")
        assert pki.certificate_of(node).read_text() != previous
        node.process.send_signal(signal.SIGHUP)
        wait_until("the port presents the renewed certificate", lambda: presents(node, pki.certificate_of(node)))
        wait_for_close(stalled)


def test_own_certificate_is_checked_and_reloaded(cluster, tmp_path):
    certificate = pki.self_sign(tmp_path / "own", "console.example")
    (node,) = cluster.nodes
    add_settings(node, f"api.health_cert_file = '{certificate}'")
    assert "api.health_key_file" in sojournd(node, "--check", status=1)
    start(cluster, f"api.health_key_file = '{tmp_path}/own.key'")
    assert "is valid" in sojournd(node, "--check")

    def reports_failure():
        return "cannot reload api.health_cert_file" in run(*cluster.command, "doctor", status=None)

    (tmp_path / "own.key").write_text("truncated")
    assert "api.health_cert_file" in sojournd(node, "--check", status=1)
    node.process.send_signal(signal.SIGHUP)
    wait_until("doctor reports the file", reports_failure)
    assert presents(node, certificate)

    pki.self_sign(tmp_path / "own", "console.example")
    node.process.send_signal(signal.SIGHUP)
    wait_until("the failure clears", lambda: not reports_failure())
    assert presents(node, certificate)

    certificate.write_text(run("openssl", "x509", "-in", certificate, "-key", tmp_path / "own.key", "-days", "0"))
    node.process.send_signal(signal.SIGHUP)
    wait_until("doctor reports the expired certificate", reports_failure)


def test_stalled_handshakes_are_evicted(cluster, stack):
    node = start(cluster, "api.health_tls = true\napi.http_connections_max = 4\ntransport.handshake_timeout_ms = '5m'")
    stalled = [stack.enter_context(stall_handshake(node)) for _ in range(20)]
    assert curl(node, "/livez") == "alive\n"
    for stream in stalled[:-4]:
        wait_for_close(stream)


@pytest.mark.parametrize(("scheme", "expected"), [("https", "; Secure"), ("http", "403 Forbidden")])
def test_console_login_from_another_address_needs_tls(cluster, scheme, expected):
    if run_combined("unshare", "--net", "true", status=None):
        pytest.skip("network namespaces are not available")
    tools.apt("iproute2")
    # This address exists only in the node's private network namespace.
    browser = "198.51.100.7"
    (node,) = cluster.nodes
    setup = f'ip link set lo up && ip address add {browser}/32 dev lo && exec "$@"'
    node.launcher = ["unshare", "--net", "sh", "-c", setup, "sh"]
    add_settings(node, f"api.health_tls = {json.dumps(scheme == 'https')}")
    node.start(cluster.binaries)
    wait_until("the node is up", lambda: "node is up" in node.log.read_text())
    command = ["nsenter", "--net", "--target", node.process.pid, *CURL, "--interface", browser, "--retry", "5"]
    url = f"{scheme}://127.0.0.1:{node.operations_port}/console/login"
    assert expected in run(*command, "--cacert", node.directory / "tls/ca.pem", *LOGIN, url)
