"""Upgrades two regions, rolls them back, upgrades them again and finalizes, under Redis, gRPC and HTTP load."""

import itertools
import json
import shutil
from collections import Counter

import pytest

from tests.support.cluster import Cluster
from tests.support.processes import run, run_combined
from tests.upgrade.load import Load
from tests.upgrade.scenarios import SCENARIOS, TTL_S
from tests.upgrade.verifying_client import RedisClient

# In upgrade order. Each region runs both releases for a while, and eu has more nodes than replicas.
NODES = ("eu-1", "eu-2", "us-1", "eu-3", "eu-4", "eu-5", "us-2")
# The old release stops each scenario after so many writes, which leaves keys live, deleted and reused several times.
STORED_WRITES = (1, 2, 3, 4, 10, 11, 12, 14)
# Every scenario includes a logout or a delete within so many writes.
WRITES_PER_STAGE = 8
CONFIG = """
api.adopted_ids_allowed = true
[[redis.prefix]]
starts_with = "json:"
json = true
listed = true
"""

pytestmark = pytest.mark.scenario


@pytest.fixture(scope="module")
def cluster(old_binaries, directory):
    with Cluster(old_binaries, directory, eu=5, us=2) as cluster:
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


@pytest.fixture(scope="module")
def new_cli(cluster, binaries):
    return [binaries / "sojourn", *cluster.command[1:]]


def read_files(directory):
    return {path: (path.stat().st_mtime_ns, path.read_bytes()) for path in directory.rglob("*") if path.is_file()}


def assert_old_release_is_rejected(cluster, node):
    shutil.rmtree(node.directory / "data")
    node.log.unlink()
    node.start(cluster.binaries)
    assert node.process.wait(60) != 0
    assert "must be upgraded: this cluster uses data format 13" in node.log.read_text()


def test_old_release_stores_live_deleted_and_reused_keys(stored, paused_scenarios):
    for writes, count in paused_scenarios:
        for write in itertools.islice(writes, count):
            stored.apply(write)
    stored.verify()


def test_old_release_serves_the_load(load):
    load.advance(WRITES_PER_STAGE)


@pytest.mark.parametrize(("stage", "name"), list(itertools.product(("upgrade", "rollback", "upgrade again"), NODES)))
def test_node_changes_its_release_under_load(cluster, binaries, new_cli, load, stored, stage, name):
    (node,) = (it for it in cluster.nodes if it.name == name)
    node.stop()
    load.advance(WRITES_PER_STAGE // 4)
    node.start(cluster.binaries if stage == "rollback" else binaries)
    node.wait_until_ready()
    load.advance(WRITES_PER_STAGE)
    load.write_through(node)
    stored.verify()
    is_mixed = name != NODES[-1]
    findings = run(*new_cli, "doctor", status=None)
    assert ("mixed versions" in findings) == is_mixed, findings
    state = "in_progress" if is_mixed else "not_started" if stage == "rollback" else "ready_to_finalize"
    assert json.loads(run(*new_cli, "upgrade", "status", "--json"))["state"] == state
    assert ("the upgrade is not finalized" in findings) == (state != "not_started"), findings
    if is_mixed:
        assert "Nothing was changed" in run_combined(*new_cli, "upgrade", "finalize", "--yes", status=4)


def test_upgrade_is_finalized_under_load(cluster, new_cli, load):
    assert "--yes" in run_combined(*new_cli, "upgrade", "finalize", status=2)
    assert {node.metric("sojourn_upgrade_finalized") for node in cluster.nodes} == {0}
    for _ in range(2):
        status = json.loads(run(*new_cli, "upgrade", "finalize", "--yes", "--json"))
        assert {(node["written_format"], node["can_roll_back"]) for node in status["nodes"]} == {(13, False)}
    assert {node.metric("sojourn_upgrade_finalized") for node in cluster.nodes} == {1}
    load.advance(2 * WRITES_PER_STAGE)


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


def test_old_release_changes_nothing_and_everything_survives_a_restart(cluster, binaries, stored, load):
    for node in cluster.nodes:
        node.stop()
    for node in cluster.nodes:
        files = read_files(node.directory / "data")
        error = run_combined(cluster.binaries / "sojournd", "--config", node.config, status=1)
        assert "a newer release wrote it in format 13; run the newer release" in error
        assert read_files(node.directory / "data") == files
        node.start(binaries)
    for node in cluster.nodes:
        node.wait_until_ready()
    cluster.settle()
    for client in [stored, *load.clients]:
        client.verify()


def test_cluster_keeps_its_minority_policy_and_doctor_explains_it(new_cli):
    assert {node["minority"] for node in json.loads(run(*new_cli, "status", "--json"))["nodes"]} == {"serve"}
    output = run(*new_cli, "doctor", status=None)
    (notice,) = (line for line in output.splitlines() if line.startswith("! "))
    assert (notice.count("eu-"), notice.count("us-")) == (5, 0)
    assert "serves logged-out sessions" in output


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
