"""Only a login that takes effect evicts a session, also if it is an adoption or a Redis write."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.adoption.api import REVOKED, SWITCHED_AT_MS, Api, login, new_id, summarize, wait_until_all_show
from tests.support.cluster import Cluster
from tests.support.node_package import CONNECT_REDIS, EXPRESS
from tests.support.nodejs import copy_scripts
from tests.support.polling import wait_until
from tests.support.processes import run

SESSION_BYTES_MAX = 4_096


@pytest.fixture(scope="module")
def region(cluster):
    """Five nodes that cannot reach the other region. Each user may have one session."""
    limits = ["--sessions-max", "1", "--session-bytes-max", str(SESSION_BYTES_MAX)]
    for namespace in ("redis", "single"):
        cluster.cli("policy", "set", namespace, *limits, "--consistency", "all")
    with cluster.wan.partitioned():
        yield cluster.nodes[:-1]
    cluster.settle()
    cluster.cli("policy", "set", "redis", "--consistency", "all")


def wait_until_only_one_exists(region, ids):
    """Returns the ID that remains."""
    remaining = set()

    def has_converged():
        remaining.clear()
        for node in region:
            with node.connect() as client:
                replies = client.pipeline([("EXISTS", f"sess:{it}") for it in ids])
            remaining.add(tuple(it for it, reply in zip(ids, replies, strict=True) if reply == 1))
        return [len(it) for it in remaining] == [1]

    wait_until("all nodes have the same single session", has_converged)
    return remaining.pop()[0]


def test_rejected_redis_login_evicts_nothing(region, tmp_path):
    script = copy_scripts(Path(__file__).parent, tmp_path, *EXPRESS, *CONNECT_REDIS) / "save_session.mjs"

    def save(node, session_id, padding=0):
        return run("node", script, node.redis_port, session_id, "lea", padding).strip()

    first, oversized, second = (new_id() for _ in range(3))
    assert save(region[0], first) == "OK"
    for node in region:
        assert "LIMIT_EXCEEDED" in save(node, oversized, SESSION_BYTES_MAX)
    assert wait_until_only_one_exists(region, [first, oversized]) == first
    assert save(region[1], second) == "OK"
    assert wait_until_only_one_exists(region, [first, second]) == second
    # A request that was in flight saves the evicted session again.
    assert save(region[2], first) == "OK"
    assert wait_until_only_one_exists(region, [first, second]) == second


def test_rejected_login_stores_nothing_without_a_limit_either(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        (node,) = cluster.start().nodes
        api = Api(cluster, node)
        records = node.metric("sojourn_records ")
        for number in range(20):
            response = api.attempt("Create", idleTimeoutMs=1, changes=login(f"user{number}"))
            assert summarize(response) == "INVALID_FIELD"
        # The node may still be writing a few records of its own.
        assert node.metric("sojourn_records ") < records + 10


def test_simultaneous_redis_logins_leave_one_session(region):
    def log_in(node, user):
        session_id = new_id()
        with node.connect() as client:
            client.text("SET", f"sess:{session_id}", json.dumps({"cookie": {}, "passport": {"user": user}}), "EX", 600)
        return session_id

    with ThreadPoolExecutor(len(region)) as pool:
        for number in range(20):
            ids = list(pool.map(log_in, region, [f"max{number}"] * len(region)))
            wait_until_only_one_exists(region, ids)


def test_adoption_evicts_even_if_it_misses_its_consistency_level(region, nodes):
    apis = [api.within("single") for api in nodes if api.node in region]
    first, second = new_id(), new_id()
    assert apis[0].adopt(first, "noa") == {}
    request = {"adoptedSessionId": second, "switchedAtMs": SWITCHED_AT_MS, "changes": login("noa")}
    response = apis[0].attempt("Create", **request, options={"consistency": "CONSISTENCY_ALL"})
    assert summarize(response) == "CONSISTENCY_NOT_REACHED"
    # A limit that is raised now must be too late for the first session.
    apis[0].cluster.cli("policy", "set", "single", "--sessions-max", "2")
    wait_until_all_show(apis, first, REVOKED)
    wait_until_all_show(apis, second, {})
