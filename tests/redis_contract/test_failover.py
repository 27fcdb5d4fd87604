"""Acknowledged writes and logouts at the moment when a node is killed or frozen."""

from __future__ import annotations

import itertools
import secrets
from contextlib import suppress

import pytest

from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.resp import Client, Command, Error, Reply

KEYS = 30
SCRIPT_ITERATIONS = 1_000_000
SLOWLY_INCREMENT_EACH = """for _ = 1, tonumber(ARGV[1]) do end
local results = {} for i, key in ipairs(KEYS) do results[i] = redis.call('incr', key) end return results"""


def session_keys() -> list[str]:
    return [f"sess:{secrets.token_hex(16)}" for _ in range(KEYS)]


def acknowledge(client: Client, commands: list[Command]) -> None:
    """Repeats idempotent commands until none of them fails."""
    wait_until("the writes succeed", lambda: not any(isinstance(reply, Error) for reply in client.pipeline(commands)))


@pytest.mark.parametrize("cluster", ["one_node", "three_nodes"], indirect=True)
def test_kill_after_logout(cluster: Cluster) -> None:
    for turn in range(3):
        node = cluster.nodes[turn % len(cluster.nodes)]
        logged_out = session_keys()
        live = session_keys()
        with node.connect() as client:
            acknowledge(client, [("SET", key, "ada") for key in logged_out])
        # A clean stop puts the logins on disk. Otherwise losing them too would hide a lost logout.
        node.stop()
        node.restart()
        cluster.settle()
        with node.connect() as client:
            replies = client.pipeline([*(("SET", key, "bob") for key in live), *(("DEL", key) for key in logged_out)])
            node.restart()
        assert replies == ["OK"] * KEYS + [1] * KEYS, "replies before the kill"
        cluster.settle()
        for reader in cluster.nodes:
            with reader.connect() as client:
                assert client("EXISTS", *logged_out) == 0, f"logouts undone at {reader.name}"
                assert client("EXISTS", *live) == KEYS, f"logins kept at {reader.name}"
                acknowledge(client, [("SET", key, "stale") for key in logged_out])
                assert client("EXISTS", *logged_out) == 0, f"logouts undone by stale writes at {reader.name}"


@pytest.mark.parametrize("cluster", ["five_nodes"], indirect=True)
def test_thawed_node_serves_nothing_stale(cluster: Cluster) -> None:
    keys = session_keys()
    frozen = cluster.nodes[-1]
    with cluster.nodes[0].connect() as writer, frozen.connect() as reader:
        acknowledge(writer, [("SET", key, "old") for key in keys])
        assert reader.pipeline([("GET", key) for key in keys]) == [b"old"] * KEYS, "reads before the freeze"
        with frozen.frozen():
            acknowledge(writer, [*(("DEL", key) for key in keys[::2]), *(("SET", key, "new") for key in keys[1::2])])
            # These are the first thing that the node sees when it continues.
            reader.send([("GET", key) for key in keys])
        replies = [reader.read() for _ in keys]
        for reply, expected in zip(replies, [None, b"new"] * (KEYS // 2), strict=True):
            if not isinstance(reply, Error):
                assert reply == expected, "read at the thawed node"
        cluster.settle()
        assert reader("MGET", *keys) == [None, b"new"] * (KEYS // 2), "reads once the node has caught up"


def replies_until_closed(client: Client, count: int) -> list[Reply]:
    replies: list[Reply] = []
    with suppress(ConnectionError):
        while len(replies) < count:
            replies.append(client.read())
    return replies


def counter_keys(count: int) -> list[str]:
    return [f"count:{secrets.token_hex(8)}" for _ in range(count)]


def check_increments(first: list[Reply], second: list[Reply], what: str) -> int:
    """Checks the keys that had both of their increments acknowledged, and returns their number."""
    pairs = [pair for pair in zip(first, second, strict=False) if all(isinstance(reply, int) for reply in pair)]
    for pair in pairs:
        assert sorted(pair) == [1, 2], f"two acknowledged increments ({what})"
    return len(pairs)


def freeze_before_replication(frozen: Node, other: Node) -> int:
    keys = counter_keys(300)
    with frozen.connect() as client, other.connect() as rival:
        client.send([("INCR", key) for key in keys])
        # The first reply shows that the other commands are in flight.
        first = replies_until_closed(client, 1)
        with frozen.frozen():
            rival.send([("INCR", key) for key in keys])
            second = replies_until_closed(rival, len(keys))
        first += replies_until_closed(client, len(keys) - 1)
    return check_increments(first, second, "owner frozen before replication")


def freeze_before_commit(frozen: Node, other: Node) -> int:
    keys = counter_keys(KEYS)
    with other.connect() as client, other.connect() as rival:
        client.send([("EVAL", SLOWLY_INCREMENT_EACH, len(keys), *keys, 4 * SCRIPT_ITERATIONS)])
        # When this shorter script ends, the first one has locked its keys, and is still running.
        rival("EVAL", SLOWLY_INCREMENT_EACH, 0, SCRIPT_ITERATIONS)
        with frozen.frozen():
            second = rival("EVAL", SLOWLY_INCREMENT_EACH, len(keys), *keys, 0)
        first = client.read()
    if isinstance(first, Error) or isinstance(second, Error):
        return 0
    return check_increments(first, second, "owner frozen before a commit")


@pytest.mark.parametrize("cluster", ["five_nodes"], indirect=True)
def test_thawed_owner_acknowledges_no_lost_update(cluster: Cluster) -> None:
    compared = 0
    for frozen, other in itertools.pairwise(cluster.nodes):
        for race in (freeze_before_replication, freeze_before_commit):
            compared += race(frozen, other)
            cluster.settle()
    assert compared > 0, "no key had both increments acknowledged"
    print(f"{compared:,} keys")


@pytest.mark.parametrize("cluster", ["three_nodes"], indirect=True)
def test_thawed_owner_overwrites_no_later_write(cluster: Cluster) -> None:
    """The long pipeline makes it likely that the key's owner freezes between a lease check and a write."""
    (key,) = counter_keys(1)
    increments = [("INCR", key)] * 1_000
    for turn, frozen in enumerate(cluster.nodes, start=1):
        acknowledged = turn * 1_000_000
        with frozen.connect() as client, cluster.nodes[turn % len(cluster.nodes)].connect() as rival:
            client.send(increments)
            client.read()
            with frozen.frozen():
                acknowledge(rival, [("SET", key, acknowledged)])
            cluster.settle()
            assert int(rival("GET", key)) >= acknowledged
