"""Upgrades a two-region cluster one node at a time, under Redis, gRPC and HTTP load."""

import itertools
import shutil
from collections import Counter

import pytest

from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.upgrade.load import Load
from tests.upgrade.scenarios import SCENARIOS, TTL_S
from tests.upgrade.verifying_client import RedisClient

# In upgrade order. Each region runs both releases for a while, and eu has more nodes than replicas.
NODES = ("eu-1", "eu-2", "us-1", "eu-3", "eu-4", "eu-5", "us-2")
# The old release stops each scenario after so many writes, which leaves keys live, deleted and reused several times.
STORED_WRITES = (1, 2, 3, 4, 10, 11, 12, 14)
WRITES_PER_STAGE = 20
FORMAT_SWITCH = "the cluster uses data format 8"
CONFIG = """
api.adopted_ids_allowed = true
[[redis.prefix]]
starts_with = "json:"
json = true
listed = true
"""

pytestmark = pytest.mark.scenario


@pytest.fixture(scope="module")
def cluster(pytestconfig, directory):
    if not pytestconfig.option.old_binaries:
        pytest.skip("the previous release is missing: pass --old-binaries")
    with Cluster(pytestconfig.option.old_binaries.resolve(), directory, eu=5, us=2) as cluster:
        yield cluster.start(CONFIG)


@pytest.fixture(scope="module")
def stored(cluster):
    """The client of the keys that the old release writes, and that stay unchanged during the upgrade."""
    return RedisClient(cluster.nodes, cluster.binaries)


@pytest.fixture(scope="module")
def paused_scenarios():
    return [(scenario(), count) for scenario, count in itertools.product(SCENARIOS, STORED_WRITES)]


@pytest.fixture(scope="module")
def load(cluster):
    load = Load(cluster)
    yield load
    load.stop()


def has_switched_format(node):
    return FORMAT_SWITCH in node.log.read_text()


def assert_old_release_is_rejected(cluster, node):
    shutil.rmtree(node.directory / "data")
    node.log.unlink()
    node.start(cluster.binaries)
    assert node.process.wait(60) != 0
    assert "must be upgraded: this cluster uses data format 12" in node.log.read_text()


def test_old_release_stores_live_deleted_and_reused_keys(stored, paused_scenarios):
    for writes, count in paused_scenarios:
        for write in itertools.islice(writes, count):
            stored.apply(write)
    stored.verify()


def test_old_release_serves_the_load(load):
    load.advance(WRITES_PER_STAGE)


@pytest.mark.parametrize("name", NODES)
def test_node_upgrades_under_load(cluster, binaries, load, stored, name):
    (node,) = (it for it in cluster.nodes if it.name == name)
    load.write_through(node)
    assert not any(map(has_switched_format, cluster.nodes)), "the format switched early"
    node.stop()
    load.advance(WRITES_PER_STAGE // 4)
    node.start(binaries)
    node.wait_until_ready()
    load.advance(WRITES_PER_STAGE)
    load.write_through(node)
    stored.verify()
    findings = run(binaries / "sojourn", *cluster.command[1:], "doctor", status=None)
    assert ("mixed versions" in findings) == (name != NODES[-1]), findings


def test_data_format_switches_under_load(cluster, load):
    wait_until(FORMAT_SWITCH, lambda: all(map(has_switched_format, cluster.nodes)))
    load.advance(WRITES_PER_STAGE)


@pytest.mark.parametrize("protocol", ["Redis", "gRPC", "HTTP"])
def test_no_acknowledged_write_is_lost_and_no_logout_is_undone(cluster, load, protocol):
    load.stop()
    cluster.settle()
    clients = load.protocols[protocol]
    for client in clients:
        client.verify()
    unknown = sum((client.unknown_outcomes for client in clients), Counter())
    print(f"{sum(client.acknowledged for client in clients):,} writes; unknown outcomes: {dict(unknown) or 'none'}")


def test_old_keys_keep_their_contents_and_ttls(cluster, stored):
    stored.verify()
    keys = [key for key, content in stored.contents.items() if content and key.startswith(("sess:", "cache:"))]
    assert keys
    for node, key in itertools.product(cluster.nodes, keys):
        assert TTL_S // 2 < stored.time_to_live(node, key) <= TTL_S, f"{key} at {node.name}"


def test_old_keys_can_be_changed_deleted_and_reused(stored, paused_scenarios):
    for writes, _ in paused_scenarios:
        for write in itertools.islice(writes, 6):
            stored.apply(write)


def test_everything_survives_a_restart_of_the_whole_cluster(cluster, binaries, stored, load):
    for node in cluster.nodes:
        node.stop()
    for node in cluster.nodes:
        node.start(binaries)
    for node in cluster.nodes:
        node.wait_until_ready()
    cluster.settle()
    for client in [stored, *load.clients]:
        client.verify()


def test_old_release_can_no_longer_join(cluster):
    node = cluster.nodes[-1]
    cluster.cli("node", "remove", node.name, "--yes")
    node.kill()
    assert_old_release_is_rejected(cluster, node)


def test_old_release_cannot_join_while_another_region_is_down(cluster):
    for node in cluster.nodes:
        if node.name.startswith("eu-"):
            node.kill()
    assert_old_release_is_rejected(cluster, cluster.nodes[-1])
