"""Go applications in two regions, with the prefix rules and the middleware of the guide."""

import json

import pytest

from tests.go.shops import GORILLA_STORES, SOURCE, STORES
from tests.support import pages
from tests.support.cluster import Cluster
from tests.support.processes import run
from tests.support.redis_server import running_redis

GUIDE = "docs/guides/go.md"
# The application stores these as a string, an int and a uuid.UUID.
USERS = ("ädå@example.com", "9007199254740993", "0b5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c")
# Go encodes a map's entries in random order, which moves the type definitions.
SESSIONS_PER_USER = 16


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=1, us=1) as cluster:
        cluster.up(config="".join(pages.blocks(GUIDE, "toml played"))).settle()
        yield cluster


@pytest.fixture
def shops(store, cluster, serve):
    return [serve(store, node.redis_port, fresh_ids=True) for node in cluster.nodes]


def log_out_in_eu(cluster, user):
    command = [*cluster.command_at(cluster.node_in("eu")), "principal", "logout", user, "--namespace", "redis"]
    return json.loads(run(*command, "--json"))["sessions_ended"]


def test_the_application_contains_the_guides_code():
    source = " ".join(word for file in SOURCE.glob("*.go") for word in file.read_text().split())
    for block in pages.blocks(GUIDE, "go played"):
        assert " ".join(block.split()) in source


@pytest.mark.parametrize("store", GORILLA_STORES)
def test_stale_save_in_another_region_compared_with_redis(store, cluster, shops, serve):
    def user_after_stale_save(eu, us):
        browser = us.login("ada")
        cluster.settle()
        with us.slow_request(browser):
            eu.logout(browser)
            cluster.settle()
        user = us.user(browser)
        assert us.user(us.login("bob", browser)) == "bob"
        return user

    with running_redis() as redis:
        control = serve(store, redis.port, fresh_ids=True)
        assert user_after_stale_save(control, control) == "ada"
    assert user_after_stale_save(*shops) == "nobody"


@pytest.mark.parametrize("store", GORILLA_STORES)
def test_the_rule_without_the_middleware_locks_users_out(store, cluster, serve):
    """This is why gorilla has no built-in rule."""
    shop = serve(store, cluster.node_in("eu").redis_port)
    browser = shop.login("ada")
    shop.logout(browser)
    assert shop.user(shop.login("ada", browser)) == "nobody"


@pytest.mark.parametrize("store", STORES)
def test_global_logout_ends_only_that_users_sessions(cluster, shops):
    eu, _ = shops
    browsers = {user: [eu.login(user) for _ in range(SESSIONS_PER_USER)] for user in USERS}
    assert log_out_in_eu(cluster, "decoy") == 0
    for user, devices in browsers.items():
        assert {eu.user(device) for device in devices} == {user}
        with eu.slow_request(devices[0]):
            log_out_in_eu(cluster, user)
        assert {eu.user(device) for device in devices} == {"nobody"}
        assert eu.user(eu.login(user, devices[0])) == user


@pytest.mark.parametrize("store", STORES)
def test_global_logout_during_a_network_partition(cluster, shops):
    _, us = shops
    replicated = us.login("ada")
    bob = us.login("bob")
    cluster.settle()

    cluster.cli("link", "cut", "eu", "us")
    try:
        unreplicated = us.login("ada")
        log_out_in_eu(cluster, "ada")
        assert (us.user(replicated), us.visit(replicated)) == ("ada", 1)
    finally:
        cluster.cli("link", "heal", "--all")
    cluster.settle()

    for shop in shops:
        assert [shop.user(browser) for browser in (replicated, unreplicated, bob)] == ["nobody", "nobody", "bob"]
