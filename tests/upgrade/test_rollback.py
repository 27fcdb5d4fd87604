"""Rollbacks and finalizing with crashes, absent regions, disk snapshots and the newest kinds of data."""

import json
import secrets
import shutil

import pytest

from tests.access.rules import command, key_id, outcomes
from tests.feed.consumer import restart
from tests.support.cluster import Cluster
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import run, run_combined
from tests.support.shim import Disk, Shim


@pytest.fixture
def cluster(old_binaries, binaries, tmp_path, stack):
    """Runs the previous release with a disk key, and is operated with the new CLI."""
    (tmp_path / "disk.key").write_text(secrets.token_hex(32))
    cluster = stack.enter_context(Cluster(old_binaries, tmp_path, eu=1, us=1))
    cluster.start(f'keys.disk_key_file = "{tmp_path}/disk.key"')
    cluster.binaries = binaries
    cluster.command = cluster.command_at(cluster.nodes[0])
    return cluster


def test_old_release_reads_the_log_of_a_crashed_new_one(cluster, binaries, old_binaries):
    eu, us = cluster.nodes
    restart(eu, binaries)
    wait_until("the old node has the flags", lambda: "the cluster uses data format 12" in us.log.read_text())
    revoked = cluster.api_key
    cluster.api_key = command(cluster, "eu", "api-key", "create", "shop", "--wait=all")["key"]
    us.kill()
    with eu.connect() as client:
        assert client("ZADD", "sorted", 1, "a") == 1
    command(cluster, "eu", "api-key", "revoke", key_id(revoked), timeout="2s")
    erased = cluster.call("eu", "Create", changes={"setAuth": {"principal": "ada"}})["sessionId"]
    cluster.cli("principal", "erase", "ada", "--namespace", "shop", "--region", "eu")
    kept = cluster.call("eu", "Create", shortId=True, options={"durability": "DURABILITY_SYNCED"})["sessionId"]
    assert "did not respond: us-1" in run_combined(*cluster.command, "upgrade", "finalize", "--yes", status=4)

    eu.kill()
    for node in cluster.nodes:
        node.start(old_binaries)
    cluster.settle()
    wait_until("the key is revoked", lambda: outcomes(cluster.nodes, revoked) == {"BAD_API_KEY"})
    for node in cluster.nodes:
        assert cluster.call(node.region, "Get", sessionId=kept)
        with pytest.raises(AssertionError, match="SESSION_REVOKED"):
            cluster.call(node.region, "Get", sessionId=erased)
        with node.connect() as client:
            assert client("ZSCORE", "sorted", "a") == b"1"


def test_snapshot_from_before_finalizing_needs_the_new_release(cluster, binaries, old_binaries, tmp_path):
    _, us = cluster.nodes
    us.stop()
    shutil.copytree(us.directory / "data", tmp_path / "snapshot")
    us.restart()
    cluster.restart_together(binaries)
    assert "! the cluster: the upgrade is not finalized" in cluster.cli("doctor")
    assert json.loads(cluster.cli("doctor", "--json")) == []
    cluster.cli("upgrade", "finalize", "--yes")

    us.stop()
    shutil.rmtree(us.directory / "data")
    (tmp_path / "snapshot").rename(us.directory / "data")
    us.start(old_binaries)
    assert us.process.wait(DEADLINE_S) == 1
    assert "must be upgraded: this cluster uses data format 13" in us.log.read_text()
    us.start(binaries)
    cluster.settle()
    assert us.metric("sojourn_upgrade_finalized") == 1


def test_skipped_release_is_diagnosed_and_promises_no_rollback(legacy_binaries, binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(legacy_binaries, tmp_path, eu=1, us=1)).start()
    cluster.command[0] = binaries / "sojourn"
    _, us = cluster.nodes
    us.stop()
    us.start(binaries)
    problem = "✗ eu-1: the release cannot read data format 12"
    wait_until("doctor names the cause first", lambda: run(*cluster.command, "doctor", status=None).startswith(problem))
    assert problem in cluster.cli("upgrade", "status")
    nodes = json.loads(cluster.cli("upgrade", "status", "--json"))["nodes"]
    assert [(node["written_format"], node["can_roll_back"]) for node in nodes] == [(None, None), (12, False)]


@pytest.mark.parametrize("remedy", ["upgrade", "removal"])
def test_node_that_rolls_back_while_finalizing_keeps_replicating(cluster, binaries, old_binaries, tmp_path, remedy):
    eu, us = cluster.nodes
    shim = Shim(tmp_path / "faults")
    us.launcher = shim.launcher
    cluster.restart_together(binaries)
    session = cluster.call("eu", "Create")["sessionId"]
    shim.set_disk(Disk.STALLED)
    assert "error: finalizing has begun" in run_combined(*cluster.command, "upgrade", "finalize", "--yes", status=5)
    us.kill()
    shim.set_disk(Disk.HEALTHY)
    us.start(old_binaries)
    cluster.settle()
    cluster.cli("session", "revoke", "--namespace=shop", "--region=eu", "--wait=all", "--", session)
    with pytest.raises(AssertionError, match="SESSION_REVOKED"):
        cluster.call("us", "Get", sessionId=session)
    assert json.loads(cluster.cli("upgrade", "status", "--json"))["state"] == "finalizing"

    if remedy == "upgrade":
        restart(us, binaries)
    else:
        cluster.cli("node", "remove", us.name, "--yes")
    wait_until("the cluster finishes by itself", lambda: eu.metric("sojourn_upgrade_finalized"))
