"""A region that joins a cluster behaves like one Redis server as soon as its nodes report ready."""

import json
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import pytest

from tests.faults.background import repeating
from tests.faults.clients import RedisClient
from tests.faults.linearizability import illegal_keys
from tests.faults.oracle import Ledger
from tests.support.cluster import Cluster
from tests.support.polling import wait_until

INCREMENTS_MIN = 50
CLIENTS_PER_NODE = 4
# With data to copy, the new nodes are ready well before the partitions have moved.
EXISTING_KEYS = 3_000


def increment_once_ready(client: RedisClient) -> None:
    with suppress(OSError):
        if client.requests or client.node.is_ready():
            client.measure("increment", client.increment)


def wait_for_rebalancing(cluster: Cluster) -> None:
    wait_until(
        "no partition moves", lambda: not json.loads(cluster.cli("layout", "--json"))["next_version"], interval=0.3
    )


@pytest.mark.parametrize(("order", "minority"), [("together", "stop"), ("staggered", "serve")])
def test_new_region_loses_no_increment(binaries: Path, tmp_path: Path, minority: str, order: str) -> None:
    ledger = Ledger()
    with Cluster(binaries, tmp_path, eu=3, us=3) as cluster:
        cluster.configure(f'replication.minority = "{minority}"', with_wan=True)
        existing = cluster.nodes[:3]
        joining = cluster.nodes[3:]
        first = existing[0]
        # A founder would wait for its seeds.
        bootstrap = "node.bootstrap = true\nnode.bootstrap_wait_ms = 0"
        first.config.write_text(first.config.read_text().replace(f'node.founder = "{first.name}"', bootstrap))
        for node in existing:
            node.start(binaries)
        for node in existing:
            node.wait_until_ready()
        wait_for_rebalancing(cluster)
        with first.connect() as loader:
            assert set(loader.pipeline([("SET", index, "x" * 200) for index in range(EXISTING_KEYS)])) == {"OK"}
        clients = [cluster.enter_context(closing(RedisClient(node, ledger))) for node in joining * CLIENTS_PER_NODE]
        with repeating(*(partial(increment_once_ready, client) for client in clients), pause=0.02):
            for node in joining:
                node.start(binaries)
                if order == "staggered":
                    node.wait_until_ready()
            wait_until(
                "every new node has served",
                lambda: all(sum(not it.error for it in client.requests) > INCREMENTS_MIN for client in clients),
            )
            wait_for_rebalancing(cluster)
        cluster.settle()
        assert all(client.audit() for client in clients)
    assert illegal_keys(ledger.histories, tmp_path / "histories.json") == []
