"""The expiration indexes at their documented limit. With `-s`, prints the node's CPU time per command."""

import os
from pathlib import Path

import pytest

from tests.support.cluster import Cluster
from tests.support.resp import Client

SESSIONS = 1_000_000
# A batch writes nearly every shard, so a few huge ones load fastest.
BATCH = 30_000
CONFIG = "api.call_timeout_default_ms = 60_000\n"
FUTURE_MS = 4_102_444_800_000


def member(number):
    """Has the size of a serialized session ID."""
    return b"%051d" % number


def batches(start, end):
    return (range(first, min(first + BATCH, end)) for first in range(start, end, BATCH))


def cpu_ms(node):
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) * 1_000 / os.sysconf("SC_CLK_TCK")


@pytest.fixture
def node(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        yield cluster.start(CONFIG).nodes[0]


@pytest.fixture
def client(node):
    with Client(node.redis_port, timeout=120) as client:
        yield client


def test_sessions_that_expire_in_one_minute(client):
    key = f"spring:session:expirations:{FUTURE_MS}"
    for batch in batches(0, SESSIONS):
        assert client("SADD", key, *map(member, batch)) == len(batch)
    assert client("EXPIRE", key, 2_100) == 1
    assert client("SREM", key, member(SESSIONS - 1)) == 1
    assert set(client("SMEMBERS", key)) ^ set(map(member, range(SESSIONS))) == {member(SESSIONS - 1)}
    assert client.pipeline([["DBSIZE"], ["DEL", key], ["SADD", key, "new"], ["SCARD", key]]) == [1, 1, 1, 1]


def test_sorted_set_of_all_sessions(node, client):
    key = "spring:session:sessions:expirations"

    def measure_saves(size, score):
        started = cpu_ms(node)
        saves = [["ZADD", key, "CH", score, member(number)] for number in range(size - 1_000, size)]
        assert set(client.pipeline(saves)) == {1}
        return (cpu_ms(node) - started) / len(saves)

    loaded = 0
    for size in (2_000, 20_000, 200_000, SESSIONS):
        for batch in batches(loaded, size):
            pairs = [part for number in batch for part in (FUTURE_MS + number, member(number))]
            assert client("ZADD", key, *pairs) == len(batch)
        loaded = size
        started = cpu_ms(node)
        expired = client("ZREVRANGEBYSCORE", key, FUTURE_MS + 500, 0, "LIMIT", 0, 2)
        assert expired == [member(500), member(499)]
        cleanup_ms = cpu_ms(node) - started
        # The first rounds include checkpoints of the batches.
        save_ms = min(measure_saves(size, 2 * FUTURE_MS + attempt) for attempt in range(6))
        print(f"{size:,} sessions: {save_ms:.2f} ms per save, {cleanup_ms:.0f} ms per cleanup")
    assert client("ZCARD", key) == SESSIONS
