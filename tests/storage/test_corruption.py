"""Corrupts the files of one node, which must recover without an operator and never return wrong data."""

import itertools
import json
import random
import re
import secrets
import shutil

import pytest

from tests.faults.rows import FAIL_CLOSED
from tests.storage.sessions import Sessions
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.resp import Error
from tests.support.web import call_api, fetch

# With such a short log, most sessions are only in the database.
CONFIG = "engine.log_disk_bytes_max = 262144\nengine.checkpoint_interval_ms = 200\n"
SESSIONS = range(4_000)
FILES = [
    "CURRENT",
    "IDENTITY",
    "LOG-RANGE",
    "log/*",
    "segments/SYNCED",
    "segments/conf",
    "segments/snap.*",
    "segments/db",
]
FLIPS_PER_FILE = 8
SESSIONS_PER_SEGMENT_MAX = 27
KEY_LIST_MAGIC = b"SjSegmt9"
OFFSET_IN_KEY_LIST = 60
OFFSET_IN_VALUES = 10_000


def start_with_sessions(stack, binaries, directory, **regions):
    cluster = stack.enter_context(Cluster(binaries, directory, **regions)).start(CONFIG, with_wan=len(regions) > 1)
    sessions = Sessions()
    for _ in range(2):
        sessions.write(cluster.nodes[0], SESSIONS)
    cluster.settle()
    return cluster, sessions


def flip_bit(path, rng):
    with path.open("r+b") as file:
        content = file.read().rstrip(b"\0")
        at = rng.randrange(len(content))
        file.seek(at)
        file.write(bytes([content[at] ^ 1 << rng.randrange(8)]))


def corrupt_full_segments(node, offsets):
    """Flips one bit per offset, each in another segment. The summaries stay intact, so no rebuild is needed."""
    path = node.directory / "data/segments/db"
    content = bytearray(path.read_bytes())
    starts = [match.start() for match in re.finditer(re.escape(KEY_LIST_MAGIC), content)]
    full = [start for start, end in itertools.pairwise(starts) if end - start > 14_000]
    for start, offset in zip(random.Random(1).sample(full, len(offsets)), offsets, strict=True):
        content[start + offset] ^= 1
    path.write_bytes(content)


def wait_for_rebuild_to_block(node):
    def is_blocked():
        return (
            "rebuilding the database" in node.log.read_text() and fetch(node.operations_port, "/readyz").status == 503
        )

    wait_until("the node reports its rebuild", is_blocked, ignore=(OSError,))


def test_bit_flips_in_every_kind_of_file(stack, binaries, tmp_path, pytestconfig):
    cluster, sessions = start_with_sessions(stack, binaries, tmp_path, eu=3)
    node = cluster.nodes[0]
    for seed in range(0, FLIPS_PER_FILE, pytestconfig.option.stride):
        rng = random.Random(seed)
        for pattern in FILES:
            print(f"seed {seed}: {pattern}")
            sessions.write(node, rng.sample(SESSIONS, 200))
            node.kill() if seed % 2 else node.stop()
            flip_bit(max((node.directory / "data").glob(pattern)), rng)
            node.start(binaries)
            sessions.wait_until_served(node)
    cluster.settle()
    assert all(sessions.check(other) for other in cluster.nodes)


def test_running_node_repairs_its_database_and_says_so(stack, binaries, tmp_path):
    cluster, sessions = start_with_sessions(stack, binaries, tmp_path, eu=3)
    node = cluster.nodes[0]
    node.stop()
    shutil.copy(binaries / "sojournd", tmp_path)
    node.start(tmp_path)
    node.wait_until_ready()
    # The repair restarts the process, whose binary a package upgrade may have replaced.
    (tmp_path / "sojournd").unlink()
    rng = random.Random(1)
    for _ in range(20):
        flip_bit(node.directory / "data/segments/db", rng)
    sessions.wait_until_served(node)
    cluster.settle()
    assert node.metric("sojourn_corrupt_databases") == 1
    assert "repaired the database" in node.log.read_text()
    assert "corrupt_database" in json.dumps(run(*cluster.command, "doctor", "--json", status=None))


@pytest.mark.parametrize("size", [3, 5])
def test_node_rebuilds_a_destroyed_database(stack, binaries, tmp_path, size):
    cluster, sessions = start_with_sessions(stack, binaries, tmp_path, eu=size)
    node = cluster.nodes[0]
    node.kill()
    shutil.rmtree(node.directory / "data/segments")
    node.start(binaries)
    sessions.write(cluster.nodes[1], SESSIONS[::3])
    sessions.wait_until_served(node)
    cluster.settle()
    node.restart()
    assert all(sessions.check(other) for other in cluster.nodes)


def test_isolated_node_serves_nothing_and_keeps_the_writes_that_only_it_has(stack, binaries, tmp_path):
    cluster, sessions = start_with_sessions(stack, binaries, tmp_path, eu=1, us=1)
    node, other = cluster.nodes
    with cluster.wan.partitioned():
        sessions.write(node, range(3_000, 5_000))
        node.stop()
        with (node.directory / "data/segments/db").open("r+b") as file:
            file.write(bytes(2 << 20))
        node.start(binaries)
        wait_for_rebuild_to_block(node)
        with node.connect() as client:
            assert isinstance(client("GET", next(iter(sessions.possible_values))), Error)
        assert (node.directory / "data/corrupt-1/db").exists()
    sessions.wait_until_served(node)
    cluster.settle(timeout=180)
    assert sessions.check(other)


@pytest.mark.parametrize("damage", ["last log byte", "log", "log segments CURRENT"])
def test_node_does_not_rebuild_from_an_outdated_replica(stack, binaries, tmp_path, damage):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3))
    node, current, outdated = cluster.start(f"{FAIL_CLOSED}\nengine.checkpoint_interval_ms = 600000").nodes
    cluster.cli("policy", "set", "redis", "--write-consistency", "local-quorum", "--write-durability", "synced")
    sessions = Sessions()
    sessions.write(node, range(500))
    outdated.stop()
    sessions.write(node, range(500))
    current.kill()
    node.kill()
    if damage == "last log byte":
        path = max(node.directory.glob("data/log/*"))
        content = path.read_bytes()
        path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    else:
        run("rm", "-r", *damage.split(), cwd=node.directory / "data")
    node.start(binaries)
    outdated.start(binaries)
    # The second progress report shows that the node has had time to finish.
    wait_until("the rebuild waits", lambda: node.log.read_text().count("rebuilding the database") >= 2)
    assert not node.is_ready() and not outdated.is_ready()
    current.start(binaries)
    for each in cluster.nodes:
        sessions.wait_until_served(each)


def test_two_nodes_rebuild_together(stack, binaries, tmp_path):
    cluster, sessions = start_with_sessions(stack, binaries, tmp_path, eu=3)
    for node in cluster.nodes[:2]:
        node.kill()
        shutil.rmtree(node.directory / "data/segments")
        node.start(binaries)
    for node in cluster.nodes:
        sessions.wait_until_served(node)


def test_operator_ends_the_rebuild_of_the_only_node(stack, binaries, tmp_path):
    cluster, sessions = start_with_sessions(stack, binaries, tmp_path, eu=1)
    (node,) = cluster.nodes
    node.stop()
    (node.directory / "data/segments/SYNCED").unlink()
    node.start(binaries)
    wait_for_rebuild_to_block(node)
    cluster.cli("node", "serve-alone", node.name, "--yes")
    sessions.wait_until_served(node)


def test_records_whose_only_copy_is_corrupt_are_discarded_and_counted(stack, binaries, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1, us=1)).start(CONFIG)
    node, other = cluster.nodes
    other.stop()
    sessions = Sessions()
    sessions.write(node, SESSIONS)
    node.stop()
    shutil.rmtree(node.directory / "data/log")
    corrupt_full_segments(node, [OFFSET_IN_VALUES] * 20 + [OFFSET_IN_KEY_LIST] * 3)
    for values in sessions.possible_values.values():
        values.append(None)
    for each in cluster.nodes:
        each.start(binaries)
    cluster.settle()
    for each in cluster.nodes:
        sessions.wait_until_served(each)
    with node.connect() as client:
        lost_count = len(SESSIONS) - client("DBSIZE")
    assert 0 < lost_count <= 20 + 3 * SESSIONS_PER_SEGMENT_MAX
    wait_until("the losses are counted", lambda: node.metric("sojourn_unrecoverable_records_total") >= lost_count)


def test_logout_of_a_corrupt_record_needs_no_other_replica(stack, binaries, tmp_path):
    cluster, sessions = start_with_sessions(stack, binaries, tmp_path, eu=1, us=1)
    node, other = cluster.nodes
    other.stop()
    node.stop()
    corrupt_full_segments(node, [OFFSET_IN_VALUES] * 40)
    node.restart()
    with node.connect() as client:
        live_keys = (key for key, values in sessions.possible_values.items() if None not in values)
        key = next(key for key in live_keys if isinstance(client("GET", key), Error))
        assert isinstance(client("SET", key, "stale"), Error)
        assert (client("DEL", key), client("GET", key)) == (0, None)
    sessions.possible_values[key] = [None]
    other.start(binaries)
    cluster.settle()
    for each in cluster.nodes:
        sessions.wait_until_served(each)


def test_revoke_of_a_corrupt_record_needs_no_other_replica(stack, binaries, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1, us=1)).start(CONFIG)
    node, other = cluster.nodes

    def reason(at, session_id):
        request = {"namespace": NAMESPACE, "sessionId": session_id}
        response = call_api(at.api_port, cluster.api_key, "sojourn.session.v1.SessionService/Get", request)
        return response.headers["Sojourn-Reason"]

    values = ({"setAttributes": {"cart": {"text": secrets.token_hex(600)}}} for _ in range(600))
    ids = [cluster.call("eu", "Create", changes=changes)["sessionId"] for changes in values]
    cluster.settle()
    other.stop()
    node.stop()
    corrupt_full_segments(node, [OFFSET_IN_VALUES] * 10)
    node.restart()
    lost = next(each for each in ids if reason(node, each) == "SESSION_INCOMPLETE")
    cluster.call("eu", "Revoke", sessionId=lost, reason="logout")
    assert reason(node, lost) == "SESSION_REVOKED"
    other.start(binaries)
    cluster.settle()
    assert reason(other, lost) == "SESSION_REVOKED"
