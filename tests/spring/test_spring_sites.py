"""Spring Boot applications in two regions. One connects through Sentinel, and the other with a URL."""

from dataclasses import replace

import pytest

from tests.spring.sites import ANONYMOUS, Browser, Variant, running_launcher
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.redis_server import running_redis

VARIANTS = [
    Variant("servlet", "default", "lettuce"),
    Variant("servlet", "default", "jedis"),
    Variant("servlet", "indexed", "lettuce"),
    Variant("servlet", "indexed", "jedis"),
    Variant("servlet", "sorted", "jedis"),
    # Jedis has no reactive API.
    Variant("reactive", "default", "lettuce"),
    Variant("reactive", "indexed", "lettuce"),
]


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=3, us=1) as cluster:
        # The applications' entries go to shards, as on a busy site.
        with cluster.start(with_wan=True).nodes[0].connect() as client:
            entries = [part for number in range(500) for part in ("inf", number)]
            assert client("ZADD", "spring:session:sessions:expirations", *entries) == 500
        yield cluster


@pytest.fixture(scope="module", params=["boot3", "boot4"])
def launcher(request, directory):
    with running_launcher(request.param, directory) as launcher:
        yield launcher


def test_control_stale_save_undoes_indexed_logout_in_redis(launcher, stack):
    redis = stack.enter_context(running_redis())
    stack.callback(launcher.stop_all)
    site = launcher.start(Variant("servlet", "indexed", "lettuce"), f"url=redis://127.0.0.1:{redis.port}")
    browser = Browser().log_in(site)
    with browser.slow_request(site):
        browser.log_out(site)
        assert browser.get(site, "/user") == ANONYMOUS
    assert browser.get(site, "/user") == browser.user


@pytest.mark.parametrize("variant", VARIANTS, ids=str)
def test_two_regions(launcher, cluster, variant, stack):
    stack.callback(launcher.stop_all)
    sentinels = ",".join(f"127.0.0.1:{node.redis_port}" for node in cluster.nodes if node.region == "eu")
    eu = launcher.start(variant, "sentinel.master=mymaster", f"sentinel.nodes={sentinels}")
    us = launcher.start(variant, f"url=redis://127.0.0.1:{cluster.node_in('us').redis_port}")
    regions = Regions(cluster, variant, eu, us)
    regions.login_renews_the_id()
    regions.stale_saves_undo_no_logout()
    regions.global_logout()
    if variant.is_indexed:
        regions.index_and_events()
    regions.network_partition()
    regions.failover()


class Regions:
    def __init__(self, cluster, variant, eu, us):
        self.cluster = cluster
        self.variant = variant
        self.eu = eu
        self.us = us
        self.sites = (eu, us)

    def check(self, *, live=(), ended=()):
        self.cluster.settle()
        for site in self.sites:
            assert [it.get(site, "/user") for it in live] == [it.user for it in live]
            assert [it.get(site, "/user") for it in ended] == [ANONYMOUS] * len(ended)

    def log_out_globally(self, user):
        self.cluster.cli("principal", "logout", user, "--namespace", "redis")

    def wait_for_event(self, name, browser, *sites):
        event = f"Session{name}Event:{browser.user}"
        wait_until(event, lambda: any(event in site.get("/events") for site in sites))

    def login_renews_the_id(self):
        visitor = Browser()
        visitor.keep_cookie(visitor.request(self.eu, "/set?name=cart"))
        customer = replace(visitor).log_in(self.eu)
        self.check(live=[customer], ended=[visitor])
        assert "cart" in customer.get(self.us, "/attributes").split()

    def stale_saves_undo_no_logout(self):
        for site in self.sites:
            browser = Browser().log_in(self.eu)
            self.check(live=[browser])
            with browser.slow_request(site):
                browser.log_out(self.eu)
            self.check(ended=[browser])

    def global_logout(self):
        laptop = Browser().log_in(self.eu)
        phone = Browser().log_in(self.us, laptop.user)
        other = Browser().log_in(self.us)
        with phone.slow_request(self.us):
            self.log_out_globally(laptop.user)
        self.check(live=[other], ended=[laptop, phone])
        self.check(live=[phone.log_in(self.us, phone.user)])

    def index_and_events(self):
        laptop = Browser().log_in(self.eu)
        phone = Browser().log_in(self.us, laptop.user)
        self.wait_for_event("Created", Browser().log_in(self.eu), self.us)
        self.cluster.settle()
        assert [site.get(f"/sessions?user={laptop.user}") for site in self.sites] == ["2", "2"]
        with phone.slow_request(self.us):
            self.eu.get(f"/end-sessions?user={laptop.user}")
        self.check(ended=[laptop, phone])
        assert self.us.get(f"/sessions?user={laptop.user}") == "0"
        # The reactive repository deletes the session before most listeners have read it, also in Redis.
        if self.variant.stack == "servlet":
            for site in self.sites:
                self.wait_for_event("Deleted", laptop, site)
        idle = Browser().log_in(self.eu)
        idle.get(self.eu, "/timeout?seconds=1")
        self.wait_for_event("Expired", idle, *self.sites)

    def network_partition(self):
        stays, leaves, banned = (Browser().log_in(self.eu) for _ in range(3))
        self.cluster.settle()
        with self.cluster.wan.partitioned():
            leaves.log_out(self.eu)
            self.log_out_globally(banned.user)
            for browser in (leaves, banned):
                assert browser.get(self.us, "/user") == browser.user, "the partition has no effect"
                browser.get(self.us, "/timeout?seconds=7200")
            stays.get(self.eu, "/set?name=eu")
            stays.get(self.us, "/set?name=us")
            newcomer = Browser().log_in(self.eu)
            # This region does not know the cookie, and cannot ask the other.
            traveler = Browser().log_in(self.eu).log_in(self.us, newcomer.user)
        self.check(live=[stays, newcomer, traveler], ended=[leaves, banned])
        for site in self.sites:
            assert {"eu", "us"} <= set(stays.get(site, "/attributes").split())
            if self.variant.is_indexed:
                assert site.get(f"/sessions?user={newcomer.user}") == "2"

    def failover(self):
        def reads(node):
            return node.metric("sojourn_redis_commands_total", "hgetall")

        def has_recovered():
            response = stays.request(self.eu, "/user")
            assert response.status != 200 or response.body.decode() == stays.user, "a false logout"
            return response.status == 200

        before = {node: reads(node) for node in self.cluster.nodes if node.region == "eu"}
        stays, leaves, leaves_later = (Browser().log_in(self.eu) for _ in range(3))
        leaves.log_out(self.eu)
        (used,) = (node for node, count in before.items() if reads(node) > count)
        used.kill()
        try:
            survivors = [node for node in before if node is not used]
            wait_until("the region accepts writes", lambda: all(map(can_write_all_partitions, survivors)))
            wait_until("the application uses another node", has_recovered)
            leaves_later.log_out(self.eu)
            newcomer = Browser().log_in(self.eu)
        finally:
            used.restart()
        self.check(live=[stays, newcomer], ended=[leaves, leaves_later])


def can_write_all_partitions(node):
    with node.connect() as client:
        return client("DEL", *range(64)) == 0
