"""Logouts that race the `RENAME` with which a site renews a session's ID."""

import json
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from threading import Semaphore

import pytest

from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.resp import Error
from tests.support.web import call_api

CONFIG = f'redis.namespace = "{NAMESPACE}"\n'


@pytest.fixture(scope="module", params=[0, 2], ids=["unlimited", "limited"])
def region(request, binaries, tmp_path_factory):
    with Cluster(binaries, tmp_path_factory.mktemp("renames"), eu=5) as cluster:
        cluster.start(CONFIG)
        if request.param:
            cluster.cli("policy", "set", NAMESPACE, f"--sessions-max={request.param}", "--consistency=all")
        yield cluster


def new_key():
    return f"sess:{secrets.token_hex(16)}"


def login(key, user):
    return ("SET", key, json.dumps({"passport": {"user": user}}))


def call_directory(cluster, node, method, user):
    fields = {"namespace": NAMESPACE, "principal": user}
    response = call_api(node.api_port, cluster.api_key, f"sojourn.directory.v1.DirectoryService/{method}", fields)
    return json.loads(response.body)


def log_out(cluster, node, user):
    return call_directory(cluster, node, "EndAllSessions", user)["sessionsEnded"]


def test_global_logout_counts_a_session_once_while_it_is_renamed(region, stack):
    client = stack.enter_context(region.nodes[0].connect())
    counts = []
    for round_number in range(100):
        user, old, new = secrets.token_hex(8), new_key(), new_key()
        assert client(*login(old, user)) == "OK"
        client.send([("RENAME", old, new)])
        # This varies the step of the commit that the logout meets.
        with region.nodes[1].connect() as other:
            for _ in range(round_number % 10):
                other("PING")
        counts.append(log_out(region, region.nodes[round_number % 5], user))
        client.read()
        assert client("EXISTS", old, new) == 0
    assert counts == [1] * len(counts)


def test_global_logout_counts_a_renamed_key_and_no_deleted_one(region, stack):
    client = stack.enter_context(region.nodes[0].connect())
    for node in region.nodes * 2:
        user, old, new = secrets.token_hex(8), new_key(), new_key()
        assert client.pipeline([login(old, user), ("DEL", old)]) == ["OK", 1]
        assert log_out(region, node, user) == 0
        old = new_key()
        assert [client(*command) for command in (login(old, user), ("RENAME", old, new))] == ["OK", "OK"]
        assert client(*login(new_key(), user)) == "OK"
        sessions = call_directory(region, node, "ListSessions", user)["sessions"]
        assert [session.get("device", "") for session in sessions] == ["", ""]
        assert log_out(region, node, user) == 2


@pytest.mark.parametrize("command", ["RENAME", "RENAMENX"])
def test_transaction_cannot_rename_a_stale_write(region, stack, command):
    client = stack.enter_context(region.nodes[0].connect())
    user, old, new = secrets.token_hex(8), new_key(), new_key()
    script = f"redis.call('SET', KEYS[1], ARGV[1]) return redis.pcall('{command}', KEYS[1], KEYS[2])"
    assert client.pipeline([login(old, user), ("DEL", old)]) == ["OK", 1]
    replies = client.pipeline([("MULTI",), login(old, user), (command, old, new), ("EXEC",)])[-1]
    replies.append(client("EVAL", script, 2, old, new, login(old, user)[2]))
    assert replies == ["OK", Error("ERR no such key"), Error("ERR no such key")]
    assert client("EXISTS", old, new) == 0
    fresh = new_key()
    client.pipeline([("MULTI",), login(fresh, user), (command, fresh, new), ("EXEC",)])
    assert client("EXISTS", fresh, new) == 1


def test_rename_that_its_node_does_not_survive_leaves_the_session_under_the_limit(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start(CONFIG)
    cluster.cli("policy", "set", NAMESPACE, "--sessions-max=2", "--refuse", "--consistency=all")
    survivor, _, victim = cluster.nodes
    names = {secrets.token_hex(8): [new_key()] for _ in range(40)}
    progress = Semaphore(0)

    def rename_until_disconnected(keys):
        with victim.connect() as client, suppress(ConnectionError):
            while True:
                keys.append(new_key())
                client("RENAME", *keys[-2:])
                progress.release()

    client = stack.enter_context(survivor.connect())
    assert {client(*login(keys[0], user)) for user, keys in names.items()} == {"OK"}
    with ThreadPoolExecutor(len(names)) as threads:
        renaming = threads.map(rename_until_disconnected, names.values())
        for _ in range(3 * len(names)):
            progress.acquire()
        victim.kill()
        list(renaming)
    victim.start(binaries)
    cluster.settle()
    for user, keys in names.items():
        assert client("EXISTS", *keys) == 1
        assert len(call_directory(cluster, survivor, "ListSessions", user).get("sessions", [])) == 1
        assert [client(*login(new_key(), user)) == "OK" for _ in range(2)] == [True, False]


@pytest.fixture(scope="module")
def regions(binaries, directory):
    with Cluster(binaries, directory, eu=1, us=1) as cluster:
        yield cluster.start(CONFIG, with_wan=True)


def test_logout_ends_a_session_that_another_region_has_renamed_onto_one_of_the_same_user(regions, stack):
    near, far = (stack.enter_context(node.connect()) for node in regions.nodes)
    old, earlier, target = new_key(), new_key(), new_key()
    assert [near(*it) for it in (login(old, "ada"), login(earlier, "ada"), ("RENAME", earlier, target))] == ["OK"] * 3
    regions.settle()
    with regions.wan.partitioned():
        assert (near("DEL", old), far("RENAME", old, target)) == (1, "OK")
    regions.settle()
    assert [client("EXISTS", old, target) for client in (near, far)] == [0, 0]


@pytest.mark.parametrize(("flags", "survivors"), [([], [0, 1, 1]), (["--refuse"], [1, 1, 0])])
def test_rename_keeps_the_rank_of_a_login_under_the_limit(regions, stack, flags, survivors):
    regions.cli("policy", "set", NAMESPACE, "--sessions-max=2", *flags, "--consistency=all")
    near, far = (stack.enter_context(node.connect()) for node in regions.nodes)
    user = secrets.token_hex(8)
    first, renamed, second, third = (new_key() for _ in range(4))
    assert near(*login(first, user)) == "OK"
    regions.settle()
    with regions.wan.partitioned():
        assert far(*login(second, user)) == "OK"
        second_at = time.time()
        wait_until("the next login is later", lambda: time.time() > second_at + 0.01)
        assert [near(*login(third, user)), near("RENAME", first, renamed)] == ["OK", "OK"]
    regions.settle()
    for client, node in zip((near, far), regions.nodes, strict=True):
        call_directory(regions, node, "ListSessions", user)
        assert [client("EXISTS", key) for key in (renamed, second, third)] == survivors


def test_logout_ends_a_key_that_another_region_has_renamed_although_its_owner_dies(binaries, stack, tmp_path):
    """Some commits lose their owner after it has prepared them, so their coordinators must record the logouts."""
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3, us=1)).start(CONFIG, with_wan=True)
    survivor, _, victim, remote = cluster.nodes
    batches = [[(new_key(), new_key()) for _ in range(2)] for _ in range(200)]
    renames = [pair for batch in batches for pair in batch]
    progress = Semaphore(0)

    def delete(batch):
        with survivor.connect() as client:
            is_acknowledged = client("DEL", *(old for old, _ in batch)) == len(batch)
        progress.release()
        return [new for _, new in batch] if is_acknowledged else []

    with remote.connect() as far, ThreadPoolExecutor(40) as threads:
        assert set(far.pipeline([login(old, old) for old, _ in renames])) == {"OK"}
        cluster.settle()
        with cluster.wan.partitioned():
            assert set(far.pipeline([("RENAME", *pair) for pair in renames])) == {"OK"}
            outcomes = threads.map(delete, batches)
            for _ in range(len(batches) // 3):
                progress.acquire()
            victim.kill()
            ended = [new for outcome in outcomes for new in outcome]
        victim.start(binaries)
        cluster.settle()
        assert len(ended) > len(renames) / 2
        assert far("EXISTS", *ended) == 0
