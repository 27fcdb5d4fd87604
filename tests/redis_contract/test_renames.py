"""Logouts that race the `RENAME` with which a site renews a session's ID."""

import json
import secrets
from concurrent.futures import ThreadPoolExecutor
from threading import Semaphore

import pytest

from tests.support.cluster import NAMESPACE, Cluster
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


def test_global_logout_counts_a_reused_name_and_no_deleted_key(region, stack):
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
