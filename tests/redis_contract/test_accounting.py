"""Checks that metrics report what Redis clients experience, at the owner of a key and at a node that forwards it."""

import pytest

from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.resp import Error
from tests.support.wan import ONE_WAY_SECONDS

GRANTS = """
[[grant]]
client = "*"
namespaces = ["redis", "redis.1"]
roles = ["app", "read", "admin"]

[[grant]]
client = "operator"
roles = ["operate"]

[[quota]]
namespace = "redis.1"
sessions_max = 1
"""
# So many keys have both owners.
WRITES = [("SET", f"key:{index}", "value") for index in range(30)]


@pytest.fixture(scope="module", params=["false", "true"])
def strictness(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(strictness, binaries, tmp_path_factory):
    directory = tmp_path_factory.mktemp("accounting")
    (directory / "grants.toml").write_text(GRANTS)
    config = f'access.grants_file = "{directory}/grants.toml"\nredis.strict_consistency = {strictness}\n'
    with Cluster(binaries, directory, eu=2, us=1) as cluster:
        cluster.start(config, with_wan=True)
        cluster.cli("policy", "set", "redis", "--write-consistency", "each-quorum")
        cluster.settle()
        yield cluster


def error_codes(replies):
    return [reply.text.split()[0] for reply in replies if isinstance(reply, Error)]


def test_latency_includes_the_wait_for_replicas(cluster):
    node = cluster.nodes[0]
    with node.connect() as client:
        assert client.pipeline(WRITES) == ["OK"] * len(WRITES)
    labels = 'method="create",outcome="success"'
    assert node.metric("sojourn_call_duration_seconds_count", labels) == len(WRITES)
    assert node.metric("sojourn_call_duration_seconds_sum", labels) >= round(len(WRITES) * 2 * ONE_WAY_SECONDS)


def test_rejections_are_counted(cluster):
    node = cluster.nodes[0]
    with node.connect() as client:
        client("SELECT", 1)
        rejections = error_codes([client(*write) for write in WRITES]).count("OOM")
        client("SELECT", 2)
        assert error_codes(client.pipeline(WRITES)) == ["NOPERM"] * len(WRITES)
    assert 0 < rejections == node.metric("sojourn_call_errors_total", "NAMESPACE_FULL")
    assert node.metric("sojourn_call_errors_total", "NOT_GRANTED") == len(WRITES)


def test_missed_quorums_are_counted_and_fail_if_strict(cluster, strictness):
    first, second, remote = cluster.nodes
    with first.connect() as client:
        client.pipeline(WRITES)
        assert set(client.pipeline([(*write, "NX") for write in WRITES])) == {None}
    remote.kill()
    wait_until("the link has closed", lambda: first.metric("sojourn_peer_connected") == 1)
    with first.connect() as client:
        replies = client.pipeline([("SET", key, "later") for _, key, _ in WRITES])
        assert client("GET", "key:0") == b"later"
    assert error_codes(replies) == (["NOREPLICAS"] * len(WRITES) if strictness == "true" else [])
    assert sum(node.metric("sojourn_redis_missed_quorums_total") for node in (first, second)) == len(WRITES)
    with first.connect() as client:
        retries = client.pipeline([("SET", key, "later", "NX") for _, key, _ in WRITES])
    assert error_codes(retries) == error_codes(replies)
