"""Acknowledged writes and logouts at the moment when a node is killed or frozen."""

from __future__ import annotations

import secrets

from checks import expect, wait_until
from resp import Client, Command, Error
from servers import Cluster

KEYS = 30


def session_keys() -> list[str]:
    return [f"sess:{secrets.token_hex(16)}" for _ in range(KEYS)]


def acknowledge(client: Client, commands: list[Command]) -> None:
    """Repeats idempotent commands until none of them fails."""
    wait_until("the writes succeed", lambda: not any(isinstance(reply, Error) for reply in client.pipeline(commands)))


def kill_after_logout(cluster: Cluster) -> None:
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
        expect(replies, ["OK"] * KEYS + [1] * KEYS, "replies before the kill")
        cluster.settle()
        for reader in cluster.nodes:
            with reader.connect() as client:
                expect(client("EXISTS", *logged_out), 0, f"logouts undone at {reader.name}")
                expect(client("EXISTS", *live), KEYS, f"logins kept at {reader.name}")
                acknowledge(client, [("SET", key, "stale") for key in logged_out])
                expect(client("EXISTS", *logged_out), 0, f"logouts undone by stale writes at {reader.name}")


def thawed_node_serves_nothing_stale(cluster: Cluster) -> None:
    keys = session_keys()
    frozen = cluster.nodes[-1]
    with cluster.nodes[0].connect() as writer, frozen.connect() as reader:
        acknowledge(writer, [("SET", key, "old") for key in keys])
        expect(reader.pipeline([("GET", key) for key in keys]), [b"old"] * KEYS, "reads before the freeze")
        with frozen.frozen():
            acknowledge(writer, [*(("DEL", key) for key in keys[::2]), *(("SET", key, "new") for key in keys[1::2])])
            # These are the first thing that the node sees when it continues.
            reader.send([("GET", key) for key in keys])
        replies = [reader.read() for _ in keys]
        for reply, expected in zip(replies, [None, b"new"] * (KEYS // 2), strict=True):
            if not isinstance(reply, Error):
                expect(reply, expected, "read at the thawed node")
        cluster.settle()
        expect(reader("MGET", *keys), [None, b"new"] * (KEYS // 2), "reads once the node has caught up")
