"""The disks of one region have no room left, and another region is healthy."""

import pytest

from tests.stress.health import staying_healthy
from tests.stress.limits import fill_volume, mount_volume, resize_volume
from tests.stress.load import Load
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.web import call_api

DISK_MIB = 600
OLD_KEY = "sess:" + "a" * 32
NEW_KEY = "sess:" + "b" * 32
SPRING_KEY = "spring:session:sessions:4fc39ce3-63b3-4e17-b1c4-5e1ed96fb021"
LOGIN = '{"cookie":{},"passport":{"user":"ada"}}'


@pytest.fixture
def cluster(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3, us=1) as cluster:
        cluster.configure()
        for node in cluster.nodes:
            mount_volume(cluster, node.directory / "data", DISK_MIB)
            node.start(binaries)
        cluster.settle()
        yield cluster


def reach_level(nodes, level, usage):
    def has_level():
        for node in nodes:
            fill_volume(node.directory / "data", usage)
        return all(node.metric("sojourn_write_restriction") == level for node in nodes)

    wait_until(f"the nodes are at level {level}", has_level, interval=0.5)


def call(cluster, node, method, **fields):
    return call_api(node.api_port, cluster.api_key, f"sojourn.{method}", {"namespace": NAMESPACE, **fields}, None)


def test_level_4_accepts_only_what_existing_sessions_need(cluster):
    full = cluster.nodes[:3]
    session = cluster.call("eu", "Create")["sessionId"]

    def update(node, key):
        fields = {"changes": {"addCounters": {"views": 1}}, "options": {"idempotencyKey": key}}
        return call(cluster, node, "session.v1.SessionService/Update", sessionId=session, **fields)

    with full[0].connect() as client:
        client.pipeline([("SET", OLD_KEY, LOGIN), ("HSET", "visit", "at", "1"), ("SADD", "index", "a", "b")])
        assert update(full[0], "AAAA").status == 200
        reach_level(full, 4, 0.975)
        assert client.pipeline([("HSET", "visit", "at", "2"), ("SREM", "index", "a"), ("SETNX", "lock", "1")]) == [
            0,
            1,
            1,
        ]
        anonymous = '{"cookie":{},"passport":{},"cart":"' + "x" * 90_000 + '"}'
        growth = [("RENAME", OLD_KEY, NEW_KEY), ("SET", NEW_KEY, LOGIN), ("SET", OLD_KEY, anonymous)]
        assert ["OOM" in str(reply) for reply in client.pipeline(growth)] == [True] * 3
    assert [update(node, "AAAA").status for node in full] == [200] * 3
    assert all(b"NAMESPACE_FULL" in update(node, "BBBB").body for node in full)
    cluster.nodes[3].kill()
    wait_until(
        "doctor blames the outage", lambda: "idle sessions use space" in run(*cluster.command, "doctor", status=None)
    )


def test_full_region_takes_only_logouts_from_others(cluster):
    *full, healthy = cluster.nodes
    site = Load(cluster, nodes=[healthy], value_bytes=20_000)
    site.run(1, 200, mix={"login": 1})
    session = cluster.call("us", "Create", changes={"setAuth": {"principal": "ada"}})["sessionId"]
    spring = cluster.enter_context(healthy.connect())
    spring.text("HSET", SPRING_KEY, "creationTime", 1, "lastAccessedTime", 1, "maxInactiveInterval", 1_800)
    cluster.settle()
    reach_level(full, 1, 0.82)

    def has_logouts(node):
        response = call(cluster, node, "session.v1.SessionService/Get", sessionId=session)
        with node.connect() as client:
            timeout = client.text("HGET", SPRING_KEY, "maxInactiveInterval")
        return timeout != "1800" and b"SESSION_REVOKED" in response.body and site.undone_logouts(node) == 0

    with staying_healthy(cluster.nodes):
        assert site.run(10, 300, workers=600, mix={"login": 1}, logouts=True).failures() == {}
        assert call(cluster, healthy, "directory.v1.DirectoryService/EndAllSessions", principal="ada").status == 200
        spring.text("HSET", SPRING_KEY, "maxInactiveInterval", 0)
        wait_until("the logouts have arrived", lambda: all(map(has_logouts, full)))
        assert all(node.metric("sojourn_disk_writable") for node in full)
    for node in full:
        resize_volume(node.directory / "data", DISK_MIB)
    cluster.settle()


def test_reads_and_logouts_continue_if_another_program_fills_the_disks(cluster, binaries):
    full = cluster.nodes[:3]
    site = Load(cluster, nodes=full)
    site.log_in(500)
    fillers = [node.directory / "data/filler" for node in full]
    with staying_healthy(cluster.nodes):
        for filler in fillers:
            run("dd", "if=/dev/zero", f"of={filler}", "bs=1M", status=1)
        assert site.run(12, 100, workers=300, logouts=True).failures("read", "logout") == {}
        assert not any(node.metric("sojourn_disk_writable") for node in full)
        for filler in fillers:
            filler.unlink()
        wait_until("writes succeed", lambda: not site.run(1, 100).failures(), timeout=5)
    cluster.restart_together(binaries)
    assert not any(map(site.undone_logouts, cluster.nodes))
