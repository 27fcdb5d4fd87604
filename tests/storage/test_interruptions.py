"""Kills a node, or fills its disk, at every change to its files. It has no peers that could hide a loss."""

import copy
import itertools
import re
import shutil
import socket
from contextlib import suppress

import pytest

from tests.storage.sessions import Sessions
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.shim import Disk, Shim
from tests.support.web import fetch

# With such a short log, most sessions are only in the database.
CONFIG = """
engine.log_disk_bytes_max = 262144
engine.checkpoint_interval_ms = 50
store.compaction_bytes_min = 0
store.compaction_ratio_max = 1.5
store.compaction_check_interval_ms = 100
"""
SESSIONS = range(4_000)


def prepare(phase, node, binaries):
    """Leaves the data from which the next start runs through the phase."""
    sessions = Sessions()
    data = node.directory / "data"
    data.mkdir()
    if phase != "first start":
        node.start(binaries)
        node.wait_until_ready()
        sessions.write(node, SESSIONS)
        node.stop()
        node.start(binaries)
        node.wait_until_ready()
        sessions.write(node, SESSIONS[::5])
        node.kill()
    if phase == "repair":
        next(data.glob("segments/snap.*")).write_text("corrupt")
    if phase == "shrinking":
        leave_unused_space(node)
    return sessions


def leave_unused_space(node):
    """Overwrites keys without any compaction."""
    config = node.config.read_text()
    node.config.write_text(config.replace("compaction_bytes_min = 0", "compaction_bytes_min = 1000000000"))
    for value in ("x" * 1_000_000, ""):
        node.restart()
        with node.connect() as client:
            assert {client("SET", f"large:{index}", value) for index in range(40)} == {"OK"}
        node.stop()
    node.config.write_text(config)


def has_shrunk(node):
    data = node.directory / "data"
    return (data / "segments/db").stat().st_size < 30_000_000 and not (data / "segments.old").exists()


def run_until_fault(phase, node, sessions, shim, fault):
    """Returns whether the fault happened before the end of the phase."""
    is_startup = phase != "checkpoint and cleaning"
    if is_startup:
        shim.set_disk_at_step(*fault)
    node.start(node.binaries)
    wait_until("the node starts", lambda: shim.disk() or node.is_ready(), ignore=(OSError,))
    if phase == "shrinking":
        wait_until("the file shrinks", lambda: shim.disk() or has_shrunk(node), ignore=(OSError,))
    if not is_startup:
        shim.set_disk_at_step(*fault)
        with suppress(OSError):
            while not shim.disk() and not node.metric("sojourn_compactions_total"):
                sessions.write(node, SESSIONS[::2])
    return shim.disk() != Disk.HEALTHY


def supervise_until_recovered(node, shim):
    """Does only what a service manager would: it starts a process that has exited."""

    def has_failed():
        return node.process.poll() is not None or re.search(
            "a disk write failed|the disk is full", node.log.read_text()
        )

    def accepts_writes():
        if node.process.poll() is not None:
            node.start(node.binaries)
        with node.connect() as client:
            return node.is_ready() and client("INCR", "probe") in range(1_000)

    wait_until("the node notices the fault", has_failed)
    shim.set_disk(Disk.HEALTHY)
    wait_until("the node recovers", accepts_writes, ignore=(OSError,))


@pytest.mark.parametrize("disk", [Disk.KILLING, Disk.FULL], ids=["kill", "full disk"])
@pytest.mark.parametrize(
    "phase",
    [
        "first start",
        "restart",
        "repair",
        pytest.param("migration", marks=pytest.mark.legacy),
        "shrinking",
        "checkpoint and cleaning",
    ],
)
def test_node_recovers_from_a_fault_at_every_step(binaries, tmp_path, pytestconfig, stack, phase, disk):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1))
    cluster.configure(CONFIG)
    (node,) = cluster.nodes
    data = node.directory / "data"
    first_binaries = pytestconfig.option.legacy_binaries if phase == "migration" else binaries
    prepared = prepare(phase, node, first_binaries or pytest.skip("the migration needs --legacy-binaries"))
    data.rename(tmp_path / "prepared")
    shim = Shim(tmp_path / "faults")
    node.launcher = shim.launcher
    node.binaries = binaries
    # Concurrent runs of pytest delete the directory of a failed test.
    stack.callback(lambda: print(f"The log of the last step:\n{node.log.read_text()}"))
    for step in itertools.count(1, pytestconfig.option.stride):
        print(f"{phase}, {disk.name}: step {step}")
        shutil.copytree(tmp_path / "prepared", data)
        node.log.write_text("")
        sessions = copy.deepcopy(prepared)
        if not run_until_fault(phase, node, sessions, shim, (disk, step)):
            break
        supervise_until_recovered(node, shim)
        assert sessions.check(node)
        assert phase == "repair" or "is corrupt" not in node.log.read_text()
        node.kill()
        shutil.rmtree(data)
    assert step > 30, "the faults were not injected"


def test_long_repair_keeps_supervisors_informed_and_can_be_stopped(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1))
    cluster.configure(CONFIG)
    (node,) = cluster.nodes
    sessions = prepare("repair", node, binaries)
    systemd = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
    systemd.bind(str(tmp_path / "notify"))
    systemd.settimeout(60)
    shim = Shim(tmp_path / "faults")
    shim.set_disk_at_step(Disk.STALLED, 20)
    node.launcher = ["env", f"NOTIFY_SOCKET={systemd.getsockname()}", *shim.launcher]
    node.start(binaries)
    assert b"EXTEND_TIMEOUT_USEC=" in systemd.recv(1_000)
    wait_until("the node is live", lambda: fetch(node.operations_port, "/livez").status == 200, ignore=(OSError,))
    assert not node.is_ready()
    node.stop()
    node.launcher = ()
    node.restart()
    assert sessions.check(node)
