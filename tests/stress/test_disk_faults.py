"""Disks stall or fail, and no process crashes. No acknowledged write may be lost."""

import json
import os
import random
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from tests.access.rules import command, key_id, outcomes
from tests.faults.region import Region
from tests.storage.sessions import Sessions
from tests.stress.health import staying_healthy
from tests.stress.limits import mount_volume, resize_volume
from tests.stress.load import Load
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.console import PASSWORD, Console
from tests.support.node_package import CONNECT_REDIS, EXPRESS
from tests.support.nodejs import copy_scripts
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.shim import Disk

SCOPES = pytest.mark.parametrize(("size", "faulty"), [(3, 1), (3, 3), (1, 1)], ids=["one_node", "all_nodes", "single"])


def set_disks(hosts, state):
    for host in hosts:
        host.shim.set_disk(state)


def wait_for_log(node, text, count=1):
    wait_until(f"{node.name} logs {text!r}", lambda: node.log.read_text().count(text) >= count)


@pytest.mark.parametrize("seconds", [5, 40, 120], ids="{}_s".format)
@pytest.mark.parametrize("faulty", [1, 3], ids=["one_node", "all_nodes"])
def test_reads_and_logouts_continue_during_a_stall(binaries, tmp_path, faulty, seconds):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        hosts = Region(cluster).hosts[:faulty]
        serving = cluster.nodes[faulty % 3 :]
        load = Load(cluster.start(), nodes=serving)
        load.log_in()
        with staying_healthy(serving if faulty == 3 else []):
            set_disks(hosts, Disk.STALLED)
            assert load.run(seconds, 100, workers=300, logouts=True).failures("read", "logout") == {}
            if faulty == 3 and seconds > 30:
                assert set(load.run(1, 10, mix={"update": 1}).outcomes) == {"update OVERLOADED"}
                assert "has a stalled disk" in run(*cluster.command, "doctor", status=None)
            set_disks(hosts, Disk.HEALTHY)
            cluster.settle()
            wait_until("writes succeed", lambda: not load.run(1, 100).failures(), timeout=5)
        cluster.restart_together(binaries)
        assert not any(map(load.undone_logouts, cluster.nodes))


def test_five_nodes_stall_while_another_region_is_down(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=5, us=1) as cluster:
        hosts = Region(cluster).hosts[:5]
        *stalled, remote = cluster.start().nodes
        load = Load(cluster, nodes=stalled)
        load.log_in()
        remote.kill()
        with staying_healthy(stalled, may_relink=True):
            set_disks(hosts, Disk.STALLED)
            assert load.run(15, 100, workers=300, logouts=True).failures("read", "logout") == {}
            set_disks(hosts, Disk.HEALTHY)
            wait_until("writes succeed", lambda: not load.run(1, 100).failures(), timeout=5)
        remote.restart()
        cluster.settle()
        assert not any(map(load.undone_logouts, cluster.nodes))


def test_stall_during_an_upgrade_allows_a_rollback(binaries, old_binaries, tmp_path):
    """The member that tests its own disk writes an empty log block."""
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        hosts = Region(cluster).hosts
        cluster.configure()
        for node in cluster.nodes:
            node.start(old_binaries)
        cluster.settle()
        cluster.restart_together(binaries, binaries, old_binaries)
        sessions = Sessions()
        set_disks(hosts[:1], Disk.STALLED)
        sessions.write(hosts[1].node, range(100))
        wait_until("the node is evicted", lambda: not hosts[0].node.is_ready())
        sessions.write(hosts[1].node, range(100, 200))
        set_disks(hosts, Disk.HEALTHY)
        cluster.settle()
        cluster.restart_together(old_binaries)
        assert all(map(sessions.check, cluster.nodes))


def test_writes_to_uncached_sessions_delay_no_logout(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3, us=1) as cluster:
        hosts = Region(cluster).hosts[:3]
        *frozen, healthy = cluster.start().nodes
        sessions = Sessions()
        sessions.write(healthy, range(8_000))
        cluster.settle()
        cluster.restart_together(binaries)
        loads = [Load(cluster, nodes=frozen), Load(cluster, nodes=[healthy])]
        for load in loads:
            load.log_in(200)
        cluster.settle()
        with staying_healthy(frozen):
            set_disks(hosts, Disk.FROZEN)
            sessions.write(healthy, range(8_000))
            for load in loads:
                assert load.run(5, 100, mix={"read": 1}, logouts=True).failures() == {}
                assert not any(map(load.undone_logouts, frozen))
            assert all(node.metric("sojourn_write_restriction") for node in frozen)
            assert "has a stalled disk" in run(*cluster.command, "doctor", status=None)
            set_disks(hosts, Disk.HEALTHY)
            assert all(map(sessions.check, frozen))


def test_logouts_outlast_a_stall_of_reads(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        hosts = Region(cluster).hosts
        cluster.start()
        keys = [f"sess:{number:032}" for number in range(6)]
        with cluster.nodes[0].connect() as client:
            for key in keys:
                client.text("SET", key, json.dumps({"cookie": {}, "passport": {"user": key}}), "EX", 3_600)
        native = Load(cluster, "http", value_bytes=3_000)
        native.log_in(8_000)
        cluster.settle()
        cluster.restart_together(binaries)
        for node in cluster.nodes:
            with node.connect() as client:
                assert all(client.text("GET", key) for key in keys)
        set_disks(hosts, Disk.FROZEN)
        assert native.run(2, 1, workers=1, mix={"read": 1}, logouts=True).failures("logout"), "these must be uncached"
        # Only the session lists of these users are uncached.
        with cluster.nodes[0].connect() as client:
            assert client.pipeline([("DEL", key) for key in keys]) == [1] * len(keys)
        set_disks(hosts, Disk.HEALTHY)
        native.logged_out += native.unconfirmed_logouts
        wait_until("the logouts are applied", lambda: not any(map(native.undone_logouts, cluster.nodes)))


def restart_with_empty_caches(cluster, binaries, nodes):
    """Startup caches a few records, so this adds many others."""
    Load(cluster, "http", nodes=nodes, value_bytes=3_000).log_in(8_000)
    cluster.settle()
    cluster.restart_together(binaries)


@pytest.mark.parametrize("size", [3, 5], ids="{}_nodes".format)
def test_redis_logouts_of_uncached_sessions_outlast_a_stall(binaries, tmp_path, size):
    script = copy_scripts(Path(__file__).parent, tmp_path, *EXPRESS, *CONNECT_REDIS) / "destroy_sessions.mjs"
    with Cluster(binaries, tmp_path, eu=size, us=1) as cluster:
        hosts = Region(cluster).hosts[:size]
        *frozen, remote = cluster.start().nodes
        ids = [f"{number:032}" for number in range(40)]
        sessions = [f"sess:{it}" for it in ids]
        locks = [f"lock:{number}" for number in range(12)]
        with frozen[0].connect() as client:
            for key in sessions + locks:
                client.text("SET", key, json.dumps({"cookie": {}, "passport": {"user": key}}), "EX", 3_600)
        restart_with_empty_caches(cluster, binaries, frozen)
        remote.kill()
        set_disks(hosts, Disk.FROZEN)
        assert "continues" in run("node", script, frozen[0].redis_port, *ids[12:])
        with frozen[0].connect() as client:
            transaction = [("MULTI",), *(("DEL", key) for key in sessions[:12]), ("EXEC",)]
            replies = client.pipeline([*(("DEL", key) for key in locks), *transaction])
            held_locks = [key for key, reply in zip(locks, replies, strict=False) if reply != 1]
            assert held_locks and "continues" in replies[-1].text
        set_disks(hosts, Disk.HEALTHY)
        reads = [("GET", key) for key in sessions]
        with frozen[1].connect() as client:
            wait_until("the logouts are applied", lambda: not any(client.pipeline(reads)))
            assert all(client.pipeline([("GET", key) for key in held_locks]))
        remote.restart()
        cluster.settle()
        with remote.connect() as client:
            assert not any(client.pipeline(reads))


def test_redis_logout_ends_renamed_keys_during_a_stall(binaries, tmp_path):
    """The session lists are uncached, and no key's marker may wait for the list of another."""
    with Cluster(binaries, tmp_path, eu=3, us=1) as cluster:
        hosts = Region(cluster).hosts
        *frozen, remote = cluster.start(with_wan=True).nodes
        keys = [f"sess:{number:032}" for number in range(12)]
        renamed = [f"sess:{number:032}" for number in range(12, 24)]
        with frozen[0].connect() as client:
            for key in keys:
                client.text("SET", key, json.dumps({"cookie": {}, "passport": {"user": key}}), "EX", 3_600)
        restart_with_empty_caches(cluster, binaries, frozen)
        for node in cluster.nodes:
            with node.connect() as client:
                assert all(client.text("GET", key) for key in keys)
        with frozen[0].connect() as near, remote.connect() as far:
            with cluster.wan.partitioned():
                set_disks(hosts, Disk.FROZEN)
                assert near("DEL", *keys) == len(keys)
                assert {far("RENAME", *names) for names in zip(keys, renamed, strict=True)} == {"OK"}
            wait_until("the renamed keys end", lambda: far("EXISTS", *renamed) == 0)
        set_disks(hosts, Disk.HEALTHY)


def test_operators_logouts_outlast_a_stall_of_reads(binaries, tmp_path):
    (tmp_path / "password").write_text(PASSWORD)
    with Cluster(binaries, tmp_path, eu=3) as cluster, ThreadPoolExecutor(16) as pool:
        hosts = Region(cluster).hosts
        cluster.start(f'api.console_password_file = "{tmp_path}/password"\n')
        key = command(cluster, "eu", "api-key", "create", "shop")["key"]
        users = [f"operator's user {number}" for number in range(12)]
        for user in users:
            cluster.call("eu", "Create", changes={"setAuth": {"principal": user, "level": 1}})
        cluster.settle()
        console = Console(cluster.nodes[0])
        references = {user: console.sessions(user)[0]["reference"] for user in users[:6]}
        restart_with_empty_caches(cluster, binaries, cluster.nodes)
        load = Load(cluster)
        load.log_in(200)
        console = Console(cluster.nodes[0])

        def log_out(user):
            if user in references:
                return console.post("end-session", namespace=NAMESPACE, user=user, reference=references[user])
            return console.post("end-all-sessions", namespace=NAMESPACE, user=user)

        set_disks(hosts, Disk.FROZEN)
        requests = [pool.submit(log_out, user) for user in users]
        requests.append(pool.submit(command, cluster, "eu", "api-key", "revoke", key_id(key), timeout="50s"))
        # This exceeds the console's deadline.
        assert load.run(20, 50, mix={"read": 1}).failures() == {}
        were_cached = all(request.done() for request in requests)
        set_disks(hosts, Disk.HEALTHY)
        assert all(request.result() for request in requests) and not were_cached
        for user in users:
            assert [it["state"] for it in console.sessions(user)] != ["active"]
        cluster.settle()
        wait_until("the key is rejected", lambda: outcomes(cluster.nodes, key) == {"BAD_API_KEY"})


def test_one_write_reveals_the_stall_of_an_idle_region(binaries, tmp_path):
    """Only the replicas of the write notice the stall by themselves."""
    with Cluster(binaries, tmp_path, eu=7) as cluster:
        hosts = Region(cluster).hosts
        cluster.start()
        with staying_healthy(cluster.nodes):
            set_disks(hosts, Disk.STALLED)
            cluster.call("eu", "Create", options={"durability": "DURABILITY_BUFFERED"})
            wait_until("all report it", lambda: all(it.metric("sojourn_write_restriction") for it in cluster.nodes))
            set_disks(hosts, Disk.HEALTHY)
            cluster.settle()


def test_evicted_node_returns_when_the_other_disks_stall_too(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        hosts = Region(cluster).hosts
        load = Load(cluster.start(), nodes=cluster.nodes[1:])
        load.log_in()

        def is_first_ready():
            assert load.run(1, 100, workers=300, logouts=True).failures("read") == {}
            return hosts[0].node.is_ready()

        set_disks(hosts[:1], Disk.STALLED)
        wait_until("the node is evicted", lambda: not is_first_ready())
        set_disks(hosts, Disk.STALLED)
        wait_until("the node is admitted", is_first_ready)
        set_disks(hosts, Disk.HEALTHY)
        assert not any(map(load.undone_logouts, cluster.nodes))


@SCOPES
@pytest.mark.parametrize("fault", [Disk.FAILING_SYNCS, Disk.FULL], ids=["fsync", "write"])
def test_restart_after_an_error_keeps_buffered_writes(binaries, tmp_path, size, faulty, fault):
    with Cluster(binaries, tmp_path, eu=size) as cluster:
        hosts = Region(cluster).hosts[:faulty]
        cluster.start()
        # The stall keeps these writes in memory until the error.
        set_disks(hosts, Disk.STALLED)
        created = [cluster.call("eu", "Create", options={"durability": "DURABILITY_BUFFERED"}) for _ in range(30)]
        set_disks(hosts, fault)
        for host in hosts:
            wait_for_log(host.node, "will restart itself")
        set_disks(hosts, Disk.HEALTHY)
        for host in hosts:
            wait_for_log(host.node, "node is up", 2)
        cluster.settle()
        assert all("session" in cluster.call("eu", "Get", sessionId=it["sessionId"]) for it in created)


@SCOPES
def test_outage_of_reads_is_not_mistaken_for_lost_data(binaries, tmp_path, size, faulty):
    with Cluster(binaries, tmp_path, eu=size) as cluster:
        hosts = Region(cluster).hosts[:faulty]
        sessions = Sessions()
        cluster.start()
        for _ in range(2):
            sessions.write(cluster.nodes[0], range(2_000))
        cluster.restart_together(binaries)
        set_disks(hosts, Disk.FAILING_READS)
        for host in hosts:
            with suppress(OSError):
                sessions.check(host.node)
        wait_for_log(hosts[0].node, "will restart itself")
        hosts[0].node.kill()
        hosts[0].node.start(binaries)
        wait_for_log(hosts[0].node, "will start when it recovers")
        set_disks(hosts, Disk.HEALTHY)
        for node in cluster.nodes:
            sessions.wait_until_served(node)


@pytest.mark.parametrize("files", ["segments/db", "log/*"], ids=["database", "log"])
@pytest.mark.parametrize("faulty", [1, 3], ids=["one_node", "all_nodes"])
def test_peers_replace_a_bad_sector(binaries, tmp_path, faulty, files):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        hosts = Region(cluster).hosts[:faulty]
        sessions = Sessions()
        sessions.write(cluster.start().nodes[0], range(2_000))
        for index, host in enumerate(hosts, 1):
            host.shim.set_bad_sector(min((host.node.directory / "data").glob(files)), index * 400_000)
        cluster.restart_together(binaries)
        for host in hosts:
            wait_for_log(host.node, "the disk returned a read error")
            sessions.wait_until_served(host.node)


def test_bad_sector_behind_the_synced_data_loses_nothing(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        (host,) = Region(cluster).hosts
        sessions = Sessions()
        sessions.write(cluster.start().nodes[0], range(100))
        host.node.stop()
        database = host.node.directory / "data/segments/db"
        size = database.stat().st_size
        os.truncate(database, size + 10_000)
        host.shim.set_bad_sector(database, size + 9_000)
        host.node.start(binaries)
        wait_for_log(host.node, "repaired the database")
        assert "without any loss" in host.node.log.read_text()
        sessions.wait_until_served(host.node)


@pytest.mark.parametrize("is_killed", [False, True], ids=["restarting", "killed"])
@pytest.mark.parametrize("victim", ["log", "database"])
def test_page_cache_hides_no_failed_fsync(binaries, tmp_path, victim, is_killed):
    """The kernel's own behavior, on a thinly provisioned device that briefly runs out of blocks."""
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        cluster.configure()
        (node,) = cluster.nodes
        pool = tmp_path / "pool"
        data = node.directory / "data"
        mount_volume(cluster, pool, 512)
        run("mkfs.ext4", "-q", "-b", 4096, pool / "disk", "400M")
        # Only writes of data may fail, or the file system itself would be corrupt. Inode 8 is its journal.
        journal = re.findall(r"^\d[\d ]+$", run("debugfs", "-R", "blocks <8>", pool / "disk"), re.MULTILINE)[0].split()
        run("fallocate", "--offset", int(journal[0]) * 4096, "--length", len(journal) * 4096, pool / "disk")
        data.mkdir()
        run("mount", "-o", "loop", pool / "disk", data)
        cluster.callback(run, "umount", "--lazy", data)
        node.start(binaries)
        node.wait_until_ready()
        created = []

        def log_in():
            changes = {"setAttributes": {"cart": {"text": "x" * 5_000}}}
            for _ in range(100):
                created.append(
                    cluster.call("eu", "Create", changes=changes, options={"durability": "DURABILITY_SYNCED"})
                )

        log_in()
        run("sync", "--file-system", data)
        run("dd", "if=/dev/zero", f"of={pool}/filler", "bs=1M", status=1)
        if victim == "log":
            # Some kernels then fail all reads of the write, which is too long to count as a few bad sectors.
            with node.connect() as client, suppress(OSError):
                client("SET", "large", random.Random(0).randbytes(900_000))
            with pytest.raises(AssertionError):
                log_in()
        wait_for_log(node, "will restart itself")
        if is_killed:
            node.kill()
        resize_volume(pool, 1_024)
        if is_killed:
            node.start(binaries)
        wait_for_log(node, "node is up", 2)
        node.wait_until_ready()
        assert "lost records" not in node.log.read_text()
        log_in()
        node.stop()
        run("umount", data)
        run("mount", "-o", "loop", pool / "disk", data)
        node.start(binaries)
        node.wait_until_ready()
        assert all("session" in cluster.call("eu", "Get", sessionId=it["sessionId"]) for it in created)
