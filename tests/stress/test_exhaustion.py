"""A crawler creates anonymous sessions until there is no room for more."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.stress.health import peak_memory_mib, staying_healthy
from tests.stress.limits import mount_volume, resize_volume
from tests.stress.load import Load
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.shim import Shim

CRAWLER = {"anonymous": 1}
DISK_MIB = 300
MEMORY_MIB = 256
UPDATES_REJECTED = re.compile("most updates are rejected|all writes except")


def prepare(cluster, config=""):
    """Returns the clock of all nodes."""
    clock = Shim(cluster.directory / "clock")
    cluster.configure(config)
    for node in cluster.nodes:
        node.launcher = clock.launcher
    return clock


def start(cluster, binaries):
    for node in cluster.nodes:
        node.start(binaries)
    cluster.settle()


def crawl_until_rejected(cluster, crawler, site):
    """Continues for a while after the first rejection. Returns several `doctor` reports, because a shortage can pause."""
    reports = []

    def is_full():
        crawling = threads.submit(crawler.run, 5, mix=CRAWLER)
        assert site.run(5, 50, workers=200, logouts=True).failures("read", "update", "login", "logout") == {}
        if crawling.result().outcomes["anonymous NAMESPACE_FULL"]:
            reports.append(run(*cluster.command, "doctor", status=None))
        return len(reports) >= 4

    with staying_healthy(cluster.nodes), ThreadPoolExecutor() as threads:
        wait_until("the crawler is rejected", is_full, timeout=600)
    return "".join(reports)


def expire_anonymous_sessions(cluster, clock, hours=1):
    clock.set_clock_offset(hours * 3_600)

    def has_recovered():
        usages = [node.metric("sojourn_write_restriction") for node in cluster.nodes]
        return not any(usages) and all(node.is_ready() for node in cluster.nodes)

    wait_until("the cluster accepts all writes", has_recovered, timeout=300, interval=1, ignore=(OSError,))
    # Replicas differ until each has swept all expired sessions.
    cluster.settle(600)


@pytest.mark.parametrize("small_regions", [("eu", "us"), ("us",)], ids=["both_regions", "other_region"])
def test_crawler_cannot_fill_the_disks(binaries, tmp_path, small_regions):
    with Cluster(binaries, tmp_path, eu=3, us=1) as cluster:
        clock = prepare(cluster)
        for node in cluster.nodes:
            if node.region in small_regions:
                mount_volume(cluster, node.directory / "data", DISK_MIB)
        start(cluster, binaries)
        site = Load(cluster)
        site.log_in()
        crawler = Load(cluster, nodes=cluster.nodes[:3], value_bytes=3_000)
        for cycle in (1, 2):
            assert "is short of disk space" in crawl_until_rejected(cluster, crawler, site)
            expire_anonymous_sessions(cluster, clock, cycle)
            # The jump of the clocks has closed the connections.
            site.reconnect(200)
            wait_until("new visitors get sessions", lambda: not crawler.run(5, 500, mix=CRAWLER).failures())
        assert not any(map(site.undone_logouts, cluster.nodes))
        # The site's few requests could miss a short restriction, for example while the database shrinks.
        assert not [node.name for node in cluster.nodes if UPDATES_REJECTED.search(node.log.read_text())]


@pytest.mark.parametrize("size", [1, 3], ids="{}_nodes".format)
def test_fast_crawler_returns_before_the_database_has_shrunk(binaries, tmp_path, size):
    with Cluster(binaries, tmp_path, eu=size) as cluster:
        clock = prepare(cluster)
        for node in cluster.nodes:
            mount_volume(cluster, node.directory / "data", DISK_MIB)
        start(cluster, binaries)
        # Unhindered, it would fill the disks within seconds.
        crawler = Load(cluster, value_bytes=30_000)

        def is_full():
            outcomes = crawler.run(2, mix=CRAWLER).outcomes
            return outcomes["anonymous NAMESPACE_FULL"] > 10 * outcomes["anonymous ok"]

        def is_unrestricted():
            return all(node.is_ready() and not node.metric("sojourn_write_restriction") for node in cluster.nodes)

        for hours in (1, 2, 3):
            with staying_healthy(cluster.nodes):
                wait_until("the crawler is rejected", is_full, timeout=120)
            clock.set_clock_offset(hours * 3_600)
            wait_until("the cluster accepts all writes", is_unrestricted, timeout=120, ignore=(OSError,))
        assert not [node.name for node in cluster.nodes if UPDATES_REJECTED.search(node.log.read_text())]


def test_crawler_cannot_exhaust_the_memory(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        clock = prepare(cluster, f'engine.cache_bytes_max = "{MEMORY_MIB}MiB"')
        start(cluster, binaries)
        site = Load(cluster)
        site.log_in()
        crawler = Load(cluster, "grpc", is_pipelined=True, value_bytes=10)
        assert "is short of memory" in crawl_until_rejected(cluster, crawler, site)
        expire_anonymous_sessions(cluster, clock)
        for node in cluster.nodes:
            assert peak_memory_mib(node) < MEMORY_MIB
            assert site.undone_logouts(node) == 0


def test_upgrade_recovers_a_cluster_that_is_full(binaries, old_binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        clock = prepare(cluster)
        for node in cluster.nodes:
            mount_volume(cluster, node.directory / "data", DISK_MIB)
        start(cluster, old_binaries)
        site = Load(cluster)
        site.log_in()
        crawler = Load(cluster, value_bytes=3_000)
        wait_until("the disks are full", lambda: not crawler.run(2, mix=CRAWLER).goodput, timeout=300)
        for node in cluster.nodes:
            node.kill()
            node.start(binaries)

        def follows_advice():
            for node in cluster.nodes:
                if advice := re.search(r"add (\d+) MiB", node.log.read_text()):
                    resize_volume(node.directory / "data", DISK_MIB + int(advice[1]))
            return not site.run(10, 100).failures()

        clock.set_clock_offset(3_600)
        wait_until("the site works", follows_advice, timeout=300)
