"""The Rust client with one host name for several nodes."""

import pytest

from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.ports import reserve_ports
from tests.support.processes import running, wait_for_server
from tests.support.web import fetch

FORM = [("Content-Type", "application/x-www-form-urlencoded")]


@pytest.mark.parametrize("moment", ["before the start", "after the start", "after a request", "before a write"])
def test_frozen_node_at_the_first_address_fails_no_login(binaries, stack, tmp_path, moment):
    def log_in():
        assert fetch(port, "/login", FORM, b"user=ada").status < 400

    tools.apt("libnss-wrapper")
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1, us=1))
    cluster.configure("api.adopted_ids_allowed = true\n")
    first, second = cluster.nodes
    config = second.config.read_text()
    second.config.write_text(config.replace(f"127.0.0.1:{second.api_port}", f"127.0.0.2:{first.api_port}"))
    for node in cluster.nodes:
        node.start(binaries)
    cluster.settle()
    hosts, log, port = tmp_path / "hosts", tmp_path / "shop.log", reserve_ports()
    hosts.write_text("127.0.0.1 localhost\n127.0.0.2 localhost\n")
    env = {"LD_PRELOAD": "libnss_wrapper.so", "NSS_WRAPPER_HOSTS": hosts, "SHOP_PORT": port}
    env |= {"SOJOURN_URL": f"http://localhost:{first.api_port}", "SOJOURN_API_KEY": cluster.api_key}
    if moment == "before the start":
        stack.enter_context(first.frozen())
    shop = stack.enter_context(running(binaries / "examples/shop", env=env, log=log))
    wait_for_server(shop, log, lambda: "listening" in log.read_text())
    if moment != "after the start":
        log_in()
    stack.enter_context(first.frozen())
    if moment == "before a write":
        # The frozen node has received this write, so no other node may repeat it.
        assert fetch(port, "/cart", FORM, b"item=tea").status == 500
    for _ in range(5):
        log_in()
