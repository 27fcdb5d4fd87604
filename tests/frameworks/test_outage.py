"""Real applications on two regions of three nodes: behind HAProxy, and while the other region is unreachable."""

import pytest

from tests.frameworks.libraries import APPS, EXPRESS, PYTHON
from tests.frameworks.sites import PROVIDER_PORT, SITES, Browser
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import run, running, wait_for_server
from tests.support.proxies import running_proxy


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=3, us=3) as cluster:
        cluster.up().settle()
        yield cluster


@pytest.fixture(scope="module")
def balancer_port(cluster):
    """Spreads connections over the nodes of eu."""
    port = reserve_ports()
    lines = ["listen redis", "mode tcp", f"bind 127.0.0.1:{port}", "balance roundrobin"]
    lines += [f"timeout {kind} 5m" for kind in ("connect", "client", "server")]
    lines += [f"server {node.name} 127.0.0.1:{node.redis_port}" for node in cluster.nodes if node.region == "eu"]
    config = cluster.directory / "haproxy.cfg"
    config.write_text("\n".join([*lines, ""]))
    with running_proxy("haproxy", config, port):
        yield port


@pytest.fixture
def ports(site, cluster, balancer_port, stack, tmp_path):
    """Serves the site in eu and in us."""
    tools.conda("oauth2-proxy=7.15.1")
    modules = tools.npm(*EXPRESS, "connect-redis@9.0.0", "redis@5.12.5")
    python = tools.venv(*PYTHON["newer"])

    def serve(command, port, **env):
        log = tmp_path / f"{port}.log"
        process = stack.enter_context(running(*command, log=log, env={"PORT": port, "NODE_PATH": modules, **env}))
        wait_for_server(process, log, lambda: is_open(port))

    serve(["node", APPS / "oidc_provider.cjs"], PROVIDER_PORT)
    redis_ports = {reserve_ports(): port for port in (balancer_port, cluster.node_in("us").redis_port)}
    for port, redis_port in redis_ports.items():
        serve(site.command(port, redis_port, python), port, REDIS_URL=f"redis://127.0.0.1:{redis_port}")
    return list(redis_ports)


def test_flask_session_loses_no_write_through_haproxy(balancer_port):
    assert int(run(tools.venv(*PYTHON["newer"]), APPS / "flask_balanced.py", balancer_port)) == 0


@pytest.mark.parametrize("site", SITES, ids=lambda site: site.name)
def test_logout_and_login_across_a_network_partition(site, cluster, ports):
    def user(browser, port):
        # The site may clear the cookies, so it gets a copy.
        return site.user(browser.clone(), port)

    eu, us = ports
    browser = Browser()
    newcomer = Browser()
    site.login(browser, eu)
    assert user(browser, eu) == "ada"
    cluster.settle()

    cluster.cli("link", "cut", "eu", "us")
    try:
        site.write(browser, eu)
        site.logout(browser.clone(), eu)
        # us cannot know of the logout, and writes the session with a later timestamp.
        assert user(browser, us) == "ada"
        site.write(browser, us)
        site.login(newcomer, eu)
        assert user(newcomer, eu) == "ada"
    finally:
        cluster.cli("link", "heal", "--all")
    cluster.settle()

    for port in (us, eu):
        assert user(browser, port) == "nobody"
        assert user(newcomer, port) == "ada"
    # The stale cookie does not block another login.
    site.login(browser, eu)
    assert user(browser, eu) == "ada"
