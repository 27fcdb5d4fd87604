"""Two regions: local operation during a network partition, merging after it, and unknown keys."""

from __future__ import annotations

import secrets
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.redis_contract.workloads import RELEASE
from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.resp import Client, Command, Reply

pytestmark = pytest.mark.parametrize("cluster", ["two_regions"], indirect=True)

# One round trip for each would take 400 s, far beyond the test's deadline.
UNKNOWN_KEYS = 5_000


def fresh(prefix: str) -> str:
    return prefix + secrets.token_hex(16)


def play(client: Client, *steps: tuple[Command, Reply]) -> None:
    for command, expected in steps:
        assert client(*command) == expected, " ".join(map(str, command))


def has_passed(moment: float) -> bool:
    return time.time() > moment


def is_cut_off(node: Node) -> bool:
    return node.metric("sojourn_peer_connected") == node.metric("sojourn_peer_connected", f'region="{node.region}"')


def test_reused_keys_during_partition(cluster: Cluster) -> None:
    lock = fresh("lock:")
    session = fresh("PHPREDIS_SESSION:")

    def reuse(client: Client) -> None:
        for token in range(4):
            play(
                client,
                (("SET", lock, token, "NX", "EX", 600), "OK"),
                (("SET", lock, "other", "NX"), None),
                (("DEL", session), 1),
                (("GET", session), None),
                (("SETEX", session, 600, token), "OK"),
                (("GET", session), b"%d" % token),
                (("EVAL", RELEASE, 1, lock, token), 1),
            )

    with cluster.nodes[0].connect() as client:
        play(client, (("SET", session, "ada"), "OK"))
        reuse(client)
        cluster.settle()
        with cluster.wan.partitioned():
            # Both before and after the nodes have noticed.
            reuse(client)
            wait_until("the partition is detected", lambda: all(map(is_cut_off, cluster.nodes)))
            reuse(client)
            play(client, (("SET", fresh("lock:"), 1, "NX"), "OK"), (("DEL", fresh("sess:")), 0), (("DEL", session), 1))
    cluster.settle()
    for node in cluster.nodes:
        with node.connect() as client:
            play(client, (("MGET", session, lock), [None, None]))


def test_merge_after_partition(cluster: Cluster) -> None:
    deleted = [fresh(prefix) for prefix in ("sess:", "PHPREDIS_SESSION:", "plain:", "json:")]
    unseen = fresh("sess:")
    reused, fields, members, whole = (fresh("plain:") for _ in range(4))
    with cluster.nodes[0].connect() as near, cluster.nodes[-1].connect() as far:
        play(near, *((("SET", key, '{"user":"ada"}'), "OK") for key in (*deleted, reused, whole)))
        play(near, (("HSET", fields, "kept", 0, "removed", 0), 2), (("SADD", members, "kept", "removed"), 2))
        cluster.settle()
        with cluster.wan.partitioned():
            play(
                near,
                (("DEL", *deleted, reused), len(deleted) + 1),
                (("DEL", unseen), 0),
                (("SET", reused, "after the delete"), "OK"),
                (("SET", whole, '{"user":"bob"}'), "OK"),
                (("HSET", fields, "near", 1), 1),
                (("HDEL", fields, "removed"), 1),
                (("SADD", members, "near"), 1),
            )
            # These writes are later, but have not seen the deletes.
            play(far, *((("SET", key, '{"user":"ada","n":1}'), "OK") for key in (*deleted, unseen, reused)))
            play(
                far,
                (("SET", whole, '{"user":"ada","mfa":true}'), "OK"),
                (("HSET", fields, "far", 2), 1),
                (("SADD", members, "far"), 1),
                (("SREM", members, "removed"), 1),
            )
    cluster.settle()
    for node in cluster.nodes:
        with node.connect() as client:
            play(
                client,
                *((("GET", key), None) for key in (*deleted, unseen)),
                (("GET", reused), b"after the delete"),
                (("HMGET", fields, "kept", "removed", "near", "far"), [b"0", None, b"1", b"2"]),
            )
            assert sorted(client("SMEMBERS", members)) == [b"far", b"kept", b"near"], "the merged set"
            value = client("GET", whole)
            assert value in (b'{"user":"bob"}', b'{"user":"ada","mfa":true}'), f"nobody wrote {value!r}"


def test_concurrent_expire_and_set_end_as_on_one_server(cluster: Cluster, control_port: int) -> None:
    keys = [fresh("plain:") for _ in range(2)]
    with cluster.nodes[0].connect() as near, cluster.nodes[-1].connect() as far, Client(control_port) as control:
        for client in (near, control):
            play(client, *((("SET", key, "old", "EX", 1_000), "OK") for key in keys))
        cluster.settle()
        with cluster.wan.partitioned():
            for client, command in (
                (far, ("EXPIRE", keys[0], 9_000)),
                *((near, ("SET", key, "new", "EX", 5_000)) for key in keys),
                (far, ("EXPIRE", keys[1], 9_000)),
            ):
                assert client(*command) == control(*command)
                # Timestamps order only writes from different milliseconds.
                wait_until("the clock advances", partial(has_passed, time.time() + 0.002))
        cluster.settle()
        for client in (near, far):
            for key in keys:
                assert client("GET", key) == control("GET", key)
                assert client("TTL", key) == pytest.approx(control("TTL", key), abs=100)


def test_unknown_keys_in_one_pipeline(cluster: Cluster) -> None:
    live = fresh("sess:")
    with cluster.nodes[0].connect() as client:
        play(client, (("SET", live, "ada"), "OK"))
        with ThreadPoolExecutor(1) as pool:
            keys = [*(fresh("sess:") for _ in range(UNKNOWN_KEYS)), live]
            replies = pool.submit(client.pipeline, [("GET", key) for key in keys])
            try:
                wait_until("the pipeline is answered", replies.done)
            finally:
                client.abort()
        assert replies.result() == [None] * UNKNOWN_KEYS + [b"ada"], "replies"


def test_remote_sessions_during_flood(cluster: Cluster) -> None:
    reader = cluster.nodes[0]
    is_over = threading.Event()

    def flood() -> int:
        count = 0
        with reader.connect() as client:
            while not is_over.is_set():
                # MGET reaches a high rate even at a server that runs a pipeline one command at a time.
                client("MGET", *(fresh("sess:") for _ in range(100)))
                count += 100
        return count

    with ThreadPoolExecutor(4) as pool, cluster.nodes[-1].connect() as far, reader.connect() as near:
        floods = [pool.submit(flood) for _ in range(4)]
        try:
            for _ in range(20):
                key = fresh("sess:")
                play(far, (("SET", key, "ada"), "OK"))
                play(near, (("GET", key), b"ada"))
        finally:
            is_over.set()
    print(f"{sum(flood.result() for flood in floods):,} unknown keys")
