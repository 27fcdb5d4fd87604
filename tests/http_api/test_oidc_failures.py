"""Back-channel logout with providers that hang up, stall or fail, and with wrong settings."""

import json
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.http_api.servers import SHUTDOWN_POLL_S, recording, self_signed_certificate
from tests.support.cluster import Cluster
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import run
from tests.support.provider import Handler, Provider, openssl
from tests.support.web import fetch

FORM = "application/x-www-form-urlencoded"
# What the node must report about each misconfigured provider, without having received a token.
PROBLEMS = {
    "slash": "the discovery document names",
    "slash-with-jwks-uri": "the discovery document names",
    "space": "starts or ends with white space",
    "corrupt-ca": "no usable CA certificate",
    "other-ca": "check ca_file",
    "unreachable": "cannot fetch its keys",
}


class FaultyProvider(Provider):
    request_queue_size = 32

    def __init__(self, key_file: Path) -> None:
        super().__init__(key_file)
        self.RequestHandlerClass = FaultyHandler
        self.status = 200
        # A test holds this to stall all responses.
        self.stall = threading.Lock()

    def rotate_key(self) -> None:
        openssl("genrsa", "-out", self.key_file.with_suffix(".new"), "2048")
        self.key_file.with_suffix(".new").replace(self.key_file)


class FaultyHandler(Handler):
    server: FaultyProvider

    def do_GET(self) -> None:
        provider = self.server
        discovery = json.dumps({"issuer": provider.url, "jwks_uri": f"{provider.url}/keys"})
        with provider.stall, suppress(OSError):
            self.send_response(provider.status)
            self.end_headers()
            self.wfile.write((provider.keys() if self.path == "/keys" else discovery).encode())


@pytest.fixture(scope="module")
def provider(directory: Path) -> Iterator[FaultyProvider]:
    with FaultyProvider(directory / "provider.key") as provider:
        threading.Thread(target=provider.serve_forever, args=[SHUTDOWN_POLL_S], daemon=True).start()
        yield provider
        provider.shutdown()


@pytest.fixture(scope="module")
def cluster(binaries: Path, directory: Path, provider: FaultyProvider) -> Iterator[Cluster]:
    corrupt_ca = directory / "corrupt.pem"
    corrupt_ca.write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    with Cluster(binaries, directory, eu=1) as cluster:
        certificate = self_signed_certificate(directory / "provider-tls.pem", "localhost")
        https = cluster.enter_context(recording("127.0.0.1", reserve_ports(), 200, certificate))
        https_url = f"https://127.0.0.1:{https.server_port}"
        entries: dict[str, dict[str, object]] = {
            **{name: {} for name in ["stalling", "failing", "audience"]},
            "slash": {"issuer": f"{provider.url}/"},
            "slash-with-jwks-uri": {"issuer": f"{provider.url}/", "jwks_uri": f"{provider.url}/keys"},
            "space": {"client_id": "shop "},
            "corrupt-ca": {"issuer": https_url, "ca_file": corrupt_ca},
            "other-ca": {"issuer": https_url, "ca_file": cluster.nodes[0].directory / "tls/ca.pem"},
            "unreachable": {"issuer": f"http://127.0.0.1:{reserve_ports()}"},
        }
        config = ""
        for name, overrides in entries.items():
            settings = {"name": name, "issuer": provider.url, "client_id": "shop", "namespace": "shop", **overrides}
            config += "[[http.oidc_provider]]\n" + "".join(f'{key} = "{value}"\n' for key, value in settings.items())
        yield cluster.start(config)


def metric(cluster: Cluster, name: str, provider: str, outcome: str = "") -> int:
    labels = f'provider="{provider}"' + (outcome and f',outcome="{outcome}"')
    return cluster.nodes[0].metric(f"sojourn_oidc_{name}", labels)


def log_in(cluster: Cluster, sid: str) -> str:
    changes = {"setAuth": {"principal": "ada", "level": 1}, "setAttributes": {"oidc_sid": {"text": sid}}}
    return str(cluster.call("eu", "Create", changes=changes)["sessionId"])


def is_live(cluster: Cluster, session_id: str) -> bool:
    return "found" in cluster.call("eu", "BatchGet", sessionIds=[session_id])["results"][0]


def deliver(cluster: Cluster, name: str, token: str) -> int:
    path = f"/oidc/{name}/backchannel-logout"
    return fetch(cluster.nodes[0].api_port, path, [("Content-Type", FORM)], f"logout_token={token}".encode()).status


def doctor(cluster: Cluster) -> str:
    return "\n".join(it["problem"] for it in json.loads(run(*cluster.command, "doctor", "--json", status=None)))


def reported(text: str) -> set[str]:
    """The providers that a line of the text names together with their problem."""
    lines = [(line.translate(str.maketrans('":=', "   ")).split(), line) for line in text.splitlines()]
    return {name for name, problem in PROBLEMS.items() for words, line in lines if name in words and problem in line}


def test_wrong_settings_show_before_the_first_logout(cluster: Cluster) -> None:
    (node,) = cluster.nodes
    assert reported(run("sojournd", "--config", node.config, "--check", "--without-systemd")) == set(PROBLEMS)
    wait_until("the log has every problem", lambda: reported(node.log.read_text()) == set(PROBLEMS))
    assert reported(doctor(cluster)) == set(PROBLEMS)
    assert {name for name in [*PROBLEMS, "audience"] if metric(cluster, "provider_healthy", name)} == {"audience"}


def test_only_the_providers_own_logout_tokens_raise_a_problem(cluster: Cluster, provider: FaultyProvider) -> None:
    def state() -> list[int]:
        counts = [metric(cluster, "logouts_total", "audience", it) for it in ["applied", "rejected", "failed"]]
        return [metric(cluster, "provider_healthy", "audience"), *counts]

    replayed = provider.logout_token("a")
    assert deliver(cluster, "audience", replayed) == 200
    misdirected = provider.logout_token("a", aud="blog")
    for token in [replayed, "junk", misdirected[:-8], provider.logout_token("a", aud="blog", events=None)]:
        assert deliver(cluster, "audience", token) == 400
    assert state() == [1, 1, 4, 0]
    assert deliver(cluster, "audience", misdirected) == 400
    assert state() == [0, 1, 4, 1]
    assert 'client_id is "shop", but its logout token has the aud claim "blog"' in doctor(cluster)
    wait_until("the loss is logged", lambda: "token that the provider signed" in cluster.nodes[0].log.read_text())
    with provider.stall:
        assert deliver(cluster, "audience", provider.logout_token("a")) == 200, "cached keys need no fetch"
    assert state() == [1, 2, 4, 1]


def test_logout_survives_a_hang_up_during_the_key_fetch(cluster: Cluster, provider: FaultyProvider) -> None:
    session_id = log_in(cluster, "stalling")
    with provider.stall, socket.create_connection(("127.0.0.1", cluster.nodes[0].api_port), DEADLINE_S) as stream:
        provider.rotate_key()
        body = f"logout_token={provider.logout_token('stalling')}"
        head = f"POST /oidc/stalling/backchannel-logout HTTP/1.1\r\nHost: localhost\r\nContent-Type: {FORM}"
        stream.sendall(f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        wait_until("the token is pending", lambda: metric(cluster, "pending_logouts", "stalling"))
        stream.shutdown(socket.SHUT_WR)
        # Returns when the node has noticed the hang-up.
        stream.makefile("rb").read()
    wait_until("the session has ended", lambda: not is_live(cluster, session_id))


def test_logout_outlasts_failing_fetches_and_its_expiry(
    cluster: Cluster, provider: FaultyProvider, stack: ExitStack
) -> None:
    ended = log_in(cluster, "failing")
    bystander = log_in(cluster, "bystander")
    provider.status = 500
    stack.callback(setattr, provider, "status", 200)
    provider.rotate_key()
    expiry = 0.0

    def deliver_before_expiry() -> bool:
        nonlocal expiry
        expiry = time.time() + 2
        return deliver(cluster, "failing", provider.logout_token("failing", exp=expiry)) == 503

    wait_until("a token has arrived in time", deliver_before_expiry)
    assert deliver(cluster, "failing", provider.logout_token("bystander")[:-8]) == 503
    assert [metric(cluster, name, "failing") for name in ["pending_logouts", "provider_healthy"]] == [2, 0]
    wait_until("the token has expired", lambda: time.time() > expiry)
    assert is_live(cluster, ended), "an unverified token took effect"
    provider.status = 200
    wait_until("no token is pending", lambda: not metric(cluster, "pending_logouts", "failing"))
    assert [is_live(cluster, it) for it in (ended, bystander)] == [False, True]
    assert metric(cluster, "provider_healthy", "failing")
