"""Unchanged Go applications on two regions of three nodes, which have no prefix rules."""

from functools import partial

import pytest

from tests.go.shops import SCS_STORES, SOURCE, STORES
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import run
from tests.support.proxies import running_proxy
from tests.support.redis_server import running_redis

# Enough for the failing node to own some.
SESSIONS_PER_STORE = 12


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=3, us=3) as cluster:
        cluster.up().settle()
        yield cluster


@pytest.fixture
def balancer_port(cluster, tmp_path):
    """Sends all connections to the first node that is up: those of eu, and then those of us."""
    port = reserve_ports()
    lines = ["listen redis", "mode tcp", f"bind 127.0.0.1:{port}", "balance first", "option redispatch"]
    lines += [f"timeout {kind} 5m" for kind in ("connect", "client", "server")]
    lines += [f"server {node.name} 127.0.0.1:{node.redis_port} check inter 500ms fall 2" for node in cluster.nodes]
    config = tmp_path / "haproxy.cfg"
    config.write_text("\n".join([*lines, ""]))
    with running_proxy("haproxy", config, port):
        yield port


def test_lint_go_vet():
    tools.go()
    run("go", "vet", cwd=SOURCE)


@pytest.mark.parametrize("store", STORES)
def test_stale_save_compared_with_redis(store, cluster, serve):
    def user_after_stale_save(shop):
        browser = shop.login("ada")
        with shop.slow_request(browser):
            shop.logout(browser)
            assert shop.user(browser) == "nobody"
        user = shop.user(browser)
        assert shop.user(shop.login("bob", browser)) == "bob"
        return user

    with running_redis() as redis:
        assert user_after_stale_save(serve(store, redis.port)) == "ada"
    # gorilla's stores reuse IDs, so they need the guide's middleware and rule.
    expected = "nobody" if store in SCS_STORES else "ada"
    assert user_after_stale_save(serve(store, cluster.node_in("eu").redis_port)) == expected


@pytest.mark.parametrize("store", STORES)
def test_logout_and_login_across_a_network_partition(store, cluster, serve):
    eu, us = (serve(store, cluster.node_in(region).redis_port) for region in cluster.regions)
    ada = eu.login("ada")
    cluster.settle()

    cluster.cli("link", "cut", "eu", "us")
    try:
        eu.logout(ada)
        # us cannot know of the logout, and writes the session with a later timestamp.
        assert (us.user(ada), us.visit(ada), us.visit(ada)) == ("ada", 1, 2)
        bob = eu.login("bob")
        # A cookie whose session only the unreachable region has does not block a login.
        traveler = us.login("eve", eu.login("eve"))
        assert us.user(traveler) == "eve"
    finally:
        cluster.cli("link", "heal", "--all")
    cluster.settle()

    for shop in (eu, us):
        assert [shop.user(browser) for browser in (ada, bob, traveler)] == ["nobody", "bob", "eve"]
    assert eu.user(eu.login("ada", ada)) == "ada"


def test_failover_to_another_node_and_then_another_region(cluster, balancer_port, serve):
    """Leaves eu down, so it must be the last test of this module."""

    def serves_all_partitions(shop):
        return all(shop.user(shop.login("probe")) == "probe" for _ in range(SESSIONS_PER_STORE))

    def check_sessions(visits):
        for shop in shops:
            wait_until("the application has reconnected", partial(serves_all_partitions, shop), ignore=(OSError,))
        assert {(shop.user(browser), shop.visit(browser)) for shop, browser in active} == {("ada", visits)}
        assert {shop.user(browser) for shop, browser in logged_out} == {"nobody"}

    shops = [serve(store, balancer_port) for store in STORES]
    active = [(shop, shop.login("ada")) for shop in shops * SESSIONS_PER_STORE]
    logged_out = [(shop, shop.login("bob")) for shop in shops * SESSIONS_PER_STORE]
    for shop, browser in logged_out:
        shop.logout(browser)
    check_sessions(visits=1)

    cluster.cli("node", "kill", "eu-1")
    check_sessions(visits=2)
    cluster.cli("node", "restart", "eu-1")
    cluster.settle()

    for name in ("eu-1", "eu-2", "eu-3"):
        cluster.cli("node", "kill", name)
    check_sessions(visits=3)
