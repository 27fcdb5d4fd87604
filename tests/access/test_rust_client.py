"""The Rust examples with a URL and an API key, through load balancers, and with a CRL."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.access import pki
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import run_combined, running, wait_for_server
from tests.support.proxies import running_proxy
from tests.support.web import fetch

HAPROXY = """
defaults
  timeout connect 5s
  timeout client 1m
  timeout server 1m
listen passthrough
  mode tcp
  bind 127.0.0.1:{port}
  option httpchk GET /readyz
  default-server check inter 300ms fall 2 rise 1
  server first 127.0.0.1:{first.api_port} port {first.operations_port}
  server second 127.0.0.1:{second.api_port} port {second.operations_port} backup
listen terminating
  mode http
  bind 127.0.0.1:{http_port} ssl crt {certificate} alpn h2
  default-server ssl verify required ca-file {first.directory}/tls/ca.pem alpn h2
  server first 127.0.0.1:{first.api_port}
  server second 127.0.0.1:{second.api_port}
"""


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=3) as cluster:
        yield cluster.start("http.tls = true\nmembership.partition_count = 8\napi.adopted_ids_allowed = true\n")


def with_key(cluster, *ports):
    urls = ",".join(f"https://127.0.0.1:{port}" for port in ports or [cluster.nodes[0].api_port])
    return {"SOJOURN_URL": urls, "SOJOURN_API_KEY": cluster.api_key, "SOJOURN_CA_FILE": cluster.certificates / "ca.pem"}


def with_certificate(cluster):
    return {
        "SOJOURN_URL": None,
        "SOJOURN_ENDPOINTS": f"127.0.0.1:{cluster.nodes[0].grpc_port}",
        "SOJOURN_CLUSTER": cluster.data.name,
        "SOJOURN_CERTS": cluster.certificates,
    }


class Shop:
    """An example application with one visitor."""

    def __init__(self, cluster, stack, example, env):
        self.port = reserve_ports()
        self.cookie = ""
        log = cluster.directory / f"{self.port}.log"
        binary = cluster.binaries / "examples" / example
        process = stack.enter_context(running(binary, log=log, env={**env, "SHOP_PORT": self.port}))
        wait_for_server(process, log, lambda: is_open(self.port))

    def visit(self, path, form=None):
        headers = [("Cookie", self.cookie), ("Content-Type", "application/x-www-form-urlencoded")]
        response = fetch(self.port, path, headers, form)
        self.cookie = response.headers.get("Set-Cookie", self.cookie).split(";")[0]
        return response

    def responds(self, status):
        return self.visit("/cart").status == status

    def fill_cart(self):
        assert self.visit("/login", b"user=ada").status == 200
        assert self.visit("/cart", b"item=tea&quantity=2").status == 200
        assert json.loads(self.visit("/cart").body) == {"user": "ada", "items": {"tea": 2}}


def startup_error(cluster, env):
    return run_combined(cluster.binaries / "examples/shop", env={**env, "SHOP_PORT": 0}, status=1, timeout=60)


@pytest.mark.parametrize("example", ["shop", "web"])
def test_session_layers_work_with_system_cas_and_skip_a_dead_url(cluster, stack, example):
    env = with_key(cluster, reserve_ports(), cluster.nodes[0].api_port)
    env["SSL_CERT_FILE"] = env.pop("SOJOURN_CA_FILE")
    shop = Shop(cluster, stack, example, env)
    shop.fill_cart()
    stolen = shop.cookie
    assert shop.visit("/logout", b"").status == 200
    shop.cookie = stolen
    assert json.loads(shop.visit("/cart").body) == {"user": None, "items": {}}


def test_revoked_and_untrusted_servers_are_rejected_in_both_modes(cluster, stack, tmp_path):
    crl = tmp_path / "crl.pem"
    crl.write_text(pki.crl(cluster, cluster.data / "clients/application/client.pem"))
    modes = [{**mode(cluster), "SOJOURN_CRL_FILE": crl} for mode in (with_key, with_certificate)]
    shops = [Shop(cluster, stack, "web", env) for env in modes]
    for shop in shops:
        shop.fill_cart()
    cluster.cli("members", "--crl", crl)
    crl.write_text(pki.crl(cluster, *map(pki.certificate_of, cluster.nodes)))

    key = with_key(cluster)
    cases = [
        *((env, "certificate was revoked") for env in modes),
        ({**key, "SOJOURN_CA_FILE": pki.self_sign(tmp_path / "other", "other")}, "UnknownIssuer"),
        ({**key, "SOJOURN_URL": f"https://localhost:{cluster.nodes[0].api_port}"}, "not valid for name"),
        ({**key, "SOJOURN_API_KEY": cluster.api_key + "0"}, "BAD_API_KEY"),
        ({**key, "SOJOURN_URL": cluster.api_key}, "must have the form"),
        ({**key, "SOJOURN_CRL_FILE": key["SOJOURN_CA_FILE"]}, "no PEM CRL"),
    ]
    # A client retries a failed handshake until its deadline, so the cases run concurrently.
    with ThreadPoolExecutor(len(cases)) as pool:
        errors = pool.map(partial(startup_error, cluster), (env for env, _ in cases))
        assert "certificate was revoked" in run_combined(*cluster.command, "members", "--crl", crl, status=None)
    for error, (_, expected) in zip(errors, cases, strict=True):
        assert expected in error
        assert cluster.api_key not in error
    for shop in shops:
        wait_until("the open connections are closed", partial(shop.responds, 503), interval=0.2)


def test_load_balancers_carry_requests_and_fail_over(cluster, stack, tmp_path):
    first, second, _ = cluster.nodes
    port = reserve_ports(2)
    certificate = tmp_path / "balancer.pem"
    certificate.write_text(pki.certificate_of(first).read_text() + (first.directory / "tls/node.key").read_text())
    config = tmp_path / "haproxy.cfg"
    config.write_text(
        HAPROXY.format(port=port, http_port=port + 1, first=first, second=second, certificate=certificate)
    )
    stack.enter_context(running_proxy("haproxy", config, port, port + 1))
    Shop(cluster, stack, "web", with_key(cluster, port + 1)).fill_cart()
    shop = Shop(cluster, stack, "web", with_key(cluster, port))
    shop.fill_cart()

    # A node with an expired certificate stops serving, but keeps its connections open.
    pki.expire(cluster, first)
    first.process.send_signal(signal.SIGHUP)
    wait_until("the node stops serving", lambda: not first.is_ready())
    wait_until("the client has moved", lambda: shop.visit("/cart", b"item=tea&quantity=1").status == 200)
    assert first.metric("sojourn_call_errors_total", "NOT_READY")
