"""Nodes that return without the latest writes give no outdated replies."""

import json
import secrets
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.faults.region import Region
from tests.faults.rows import DAY_S, FAIL_CLOSED, FAST_AGING
from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.resp import Error, to_text

KEYS = [f"key:{index}" for index in range(100)]
RECORDS = "sojourn_records"
# A collection round takes over two minutes.
COLLECTION_TIMEOUT_S = 240


def switch(cluster: Cluster, *, off: list[Node], on: list[Node]) -> None:
    for node in off:
        node.stop()
    for node in on:
        node.start(cluster.binaries)
    for node in on:
        node.wait_until_ready()


def write_all(node: Node, value: str) -> None:
    with node.connect() as client:
        assert set(client.pipeline([("SET", key, value) for key in KEYS])) == {"OK"}


def read_all(node: Node) -> set[str]:
    """Returns the values and error codes. Each key has its own connection, because an error takes seconds."""

    def read(key: str) -> str:
        with node.connect() as client:
            (reply,) = client.pipeline([("GET", key)])
        return reply.text.split()[0] if isinstance(reply, Error) else to_text(reply)

    with ThreadPoolExecutor(len(KEYS)) as pool:
        return set(pool.map(read, KEYS))


@pytest.mark.parametrize("do_all_stop", [False, True])
def test_keys_are_unavailable_while_their_only_current_replica_is_down(
    binaries: Path, tmp_path: Path, do_all_stop: bool
) -> None:
    with Cluster(binaries, tmp_path, eu=5).start(FAIL_CLOSED) as cluster:
        current, *outdated, other_witness, witness = cluster.nodes
        write_all(witness, "old")
        switch(cluster, off=outdated, on=[])
        write_all(witness, "new")
        restarted = [witness, other_witness] if do_all_stop else []
        switch(cluster, off=[current, *restarted], on=[*outdated, *restarted])
        assert read_all(outdated[0]) == {"new", "TRYAGAIN"}
        switch(cluster, off=[], on=[current])
        assert read_all(outdated[0]) == {"new"}
        cluster.settle()
        switch(cluster, off=[current], on=[])
        assert read_all(outdated[0]) == {"new"}


def test_global_logout_reaches_a_node_after_250_days(binaries: Path, tmp_path: Path) -> None:
    sessions = {user: f"sess:{secrets.token_hex(16)}" for user in ("ada", "bob")}
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        region = Region(cluster)
        # Only the absent node may have the sessions, so it must accept them alone.
        cluster.start('replication.minority = "serve"\n' + FAST_AGING)
        *others, absent = cluster.nodes
        write_all(absent, "deleted later")
        switch(cluster, off=others, on=[])
        # A node that has just joined remembers for two seconds that a majority has served without it.
        wait_until("the node serves alone", lambda: "ServingAsMinority" in absent.log.read_text())
        absent.wait_until_ready()
        with absent.connect() as client:
            for user, key in sessions.items():
                assert client.text("SET", key, json.dumps({"passport": {"user": user}})) == "OK"
        switch(cluster, off=[absent], on=others)
        cluster.cli("principal", "logout", "ada", "--namespace", "redis")
        with others[0].connect() as client:
            assert set(client.pipeline([("DEL", key) for key in KEYS])) == {1}
        switch(cluster, off=others, on=[])
        for host in region.hosts:
            host.shim.set_clock_offset(250 * DAY_S)
        switch(cluster, off=[], on=others)
        switch(cluster, off=[], on=[absent])
        cluster.settle()
        for node in cluster.nodes:
            with node.connect() as client:
                assert client.pipeline([("EXISTS", key) for key in (*sessions.values(), KEYS[0])]) == [0, 1, 0]
            assert node.metric(RECORDS) > len(KEYS)
        wait_until(
            "the old tombstones are collected",
            lambda: all(node.metric(RECORDS) < len(KEYS) / 4 for node in cluster.nodes),
            timeout=COLLECTION_TIMEOUT_S,
            interval=2,
        )
