"""Purges under kills, full disks, wrong clocks, network partitions and load."""

import itertools
import shutil
import time

import pytest

from tests.retention.markers import (
    CONFIG,
    DEAD,
    LIVE,
    PURGED_UNTIL,
    SHORT_AGE,
    Markers,
    add_config,
    places,
    wait_until_purged,
)
from tests.storage.sessions import Sessions
from tests.stress.limits import mount_volume, resize_volume
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.shim import Disk, Shim

MIB = 1 << 20
REWRITE_MESSAGE = "purged outdated data from the database"


@pytest.fixture
def cluster(binaries, tmp_path, stack):
    return stack.enter_context(Cluster(binaries, tmp_path, eu=1))


def plant_outdated_markers(cluster):
    markers = Markers(cluster)
    markers.outdate()
    return markers


@pytest.mark.parametrize("disk", [Disk.KILLING, Disk.FULL], ids=["kill", "full disk"])
def test_purge_recovers_from_a_fault_at_every_step(cluster, tmp_path, pytestconfig, disk):
    (node,) = cluster.start(CONFIG).nodes
    markers = plant_outdated_markers(cluster)
    outdated_at = time.time() + 0.5
    node.kill()
    add_config(node, SHORT_AGE)
    data = node.directory / "data"
    data.rename(tmp_path / "prepared")
    shim = Shim(tmp_path / "faults")
    node.launcher = shim.launcher

    def has_purged():
        return node.metric(PURGED_UNTIL) >= outdated_at

    def has_failed():
        log = node.log.read_text()
        return node.process.poll() is not None or "a disk write failed" in log or "the disk is full" in log

    for step in itertools.count(1, pytestconfig.option.stride):
        print(f"{disk.name}: step {step}")
        shutil.copytree(tmp_path / "prepared", data)
        node.log.write_text("")
        shim.set_disk_at_step(disk, step)
        node.start(node.binaries)
        wait_until("the purge ends", lambda: shim.disk() or has_purged(), ignore=(OSError,))
        if not shim.disk():
            break
        wait_until("the node notices the fault", has_failed)
        node.kill()
        shim.set_disk(Disk.HEALTHY)
        node.restart()
        wait_until("the purge ends after the restart", has_purged)
        markers.check_purged(node)
        assert "is corrupt" not in node.log.read_text()
        node.kill()
        shutil.rmtree(data)
    assert step > 100, "the faults were not injected"


def test_node_that_never_runs_for_the_age_limit_purges(cluster):
    (node,) = cluster.start(CONFIG + "engine.log_age_ms_max = '12s'").nodes
    markers = plant_outdated_markers(cluster)

    def restart_and_search():
        node.restart()
        return not places(node, DEAD)

    wait_until("the markers are gone", restart_and_search, interval=1)
    markers.check_served(node)


def test_unchanged_database_is_not_rewritten(cluster):
    (node,) = cluster.start(CONFIG + SHORT_AGE).nodes
    plant_outdated_markers(cluster)
    # Merging the delta is itself a change.
    wait_until_purged(node)
    wait_until_purged(node)
    rewrites = node.log.read_text().count(REWRITE_MESSAGE)
    node.restart()
    wait_until_purged(node)
    assert node.log.read_text().count(REWRITE_MESSAGE) == rewrites > 0


def test_purge_finishes_under_load(cluster):
    (node,) = cluster.start(CONFIG + SHORT_AGE).nodes
    sessions = Sessions()
    sessions.write(node, range(3_000))
    markers = plant_outdated_markers(cluster)
    outdated_at = time.time() + 0.5

    def write_and_check():
        sessions.write(node, sessions.random.sample(range(6_000), 200))
        return node.metric(PURGED_UNTIL) >= outdated_at

    wait_until("the node has purged", write_and_check, interval=0)
    node.stop()
    assert not places(node, DEAD)
    node.restart()
    markers.check_served(node)
    assert sessions.check(node)


def test_nearly_full_disk_delays_only_the_database_purge(cluster, binaries):
    cluster.configure(CONFIG + SHORT_AGE)
    (node,) = cluster.nodes
    mount_volume(cluster, node.directory / "data", 48)
    node.start(binaries)
    node.wait_until_ready()
    markers = plant_outdated_markers(cluster)
    wait_until("the node warns", lambda: "not enough free disk space to purge" in node.log.read_text())
    wait_until("the log is purged", lambda: places(node, DEAD) == {"segments"})
    assert node.metric(PURGED_UNTIL) == 0
    assert node.is_ready()
    resize_volume(node.directory / "data", 200)
    wait_until_purged(node)
    markers.check_purged(node)


def test_clock_that_was_ahead_neither_shortens_the_log_nor_overstates_the_purge(cluster, tmp_path):
    (node,) = cluster.nodes
    shim = Shim(tmp_path / "faults")
    node.launcher = shim.launcher
    markers = plant_outdated_markers(cluster.start(CONFIG + "engine.log_age_ms_max = '10m'\n"))
    wait_until(
        "the schedule is saved", lambda: b"\x01\0\0\0\x01\x10" in (node.directory / "data/IDENTITY").read_bytes()
    )
    shim.set_clock_offset(900)
    wait_until("the database is purged early", lambda: REWRITE_MESSAGE in node.log.read_text())
    assert places(node, DEAD) == {"log"}
    node.kill()
    shim.set_clock_offset(0)
    node.config.write_text(node.config.read_text().replace("'10m'", "'1s'"))
    node.restart()
    wait_until_purged(node)
    markers.check_purged(node)

    shim.set_clock_offset(900)
    wait_until("the purge time is in the future", lambda: node.metric(PURGED_UNTIL) > time.time() + 600)
    shim.set_clock_offset(0)
    assert node.metric(PURGED_UNTIL) <= time.time() + 0.5
    wait_until_purged(node)


def test_regions_converge_after_a_partition_longer_than_the_log(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=2, us=1)).start(CONFIG + SHORT_AGE, with_wan=True)
    eu, _, us = cluster.nodes
    markers = Markers(cluster)
    cluster.settle()
    with cluster.wan.partitioned():
        wait_until("the links are down", lambda: not us.metric("sojourn_peer_connected"))
        markers.outdate()
        wait_until_purged(eu)
        markers.check_purged(eu)
        assert places(us, DEAD)
    cluster.settle()
    wait_until_purged(us)
    markers.check_purged(us)


def test_default_log_grows_only_while_the_volume_has_room(cluster, binaries):
    cluster.configure(CONFIG + "engine.cache_bytes_max = '4GiB'\n")
    (node,) = cluster.nodes
    mount_volume(cluster, node.directory / "data", 100 << 10)
    node.start(binaries)
    node.wait_until_ready()
    with node.connect() as client:
        assert {client("SET", "key", f"{index:01000000}") for index in range(300)} == {"OK"}
    node.stop()
    node.restart()
    assert node.metric("sojourn_log_limit_bytes") == 2_048 * MIB
    assert node.metric("sojourn_log_bytes") > 280 * MIB
    resize_volume(node.directory / "data", 1 << 10)
    wait_until("the log shrinks", lambda: node.metric("sojourn_log_bytes") <= 256 * MIB)
    resize_volume(node.directory / "data", 100 << 10)
    add_config(node, "engine.log_disk_bytes_max = '256MiB'\n")
    node.restart()
    assert node.metric("sojourn_log_limit_bytes") == 256 * MIB


def test_outdated_data_of_an_earlier_release_is_purged(cluster, binaries, legacy_binaries):
    cluster.configure(CONFIG)
    (node,) = cluster.nodes
    node.start(legacy_binaries)
    node.wait_until_ready()
    for value in (DEAD, LIVE):
        with node.connect() as client:
            assert client("SET", "key", value) == "OK"
        node.stop()
        node.restart()
    node.binaries = binaries
    node.restart()
    assert "log" in places(node, DEAD)
    add_config(node, SHORT_AGE)
    node.restart()
    wait_until_purged(node)
    assert not places(node, DEAD)
    assert places(node, LIVE) == {"segments"}
