"""Access rules through network partitions, crashes and membership changes."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from tests.access.rules import SMALL, command, key_id, outcome, outcomes, stores_stale_save
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.protos import GrpcClient

ACCESS = "sojourn.access.v1.AccessService"
ENDED_SUBJECTS_MAX = 500


@pytest.fixture(scope="module")
def two_regions(binaries, directory):
    with Cluster(binaries, directory, eu=1, us=1) as cluster:
        yield cluster.start(SMALL + "replication.reconnect_ms_max = 500\n", with_wan=True)


def start_and_probe(node, binaries, keys):
    """Returns every outcome that the keys have between the node's start and its readiness."""
    seen = set()

    def probe():
        is_ready = False
        with suppress(OSError):
            is_ready = node.is_ready()
            seen.update(outcome(node, key) for key in keys)
        return is_ready and "BAD_API_KEY" in seen

    node.start(binaries)
    wait_until(f"{node.name} is ready and rejects the keys", probe, interval=0.001)
    return seen


def test_revocations_during_a_partition_reach_every_node(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1, us=4) as cluster:
        cluster.configure(SMALL, with_wan=True)
        joining = cluster.nodes.pop()
        eu, us, _, down = cluster.nodes
        for node in cluster.nodes:
            node.start(binaries)
        cluster.settle()
        revoked = [cluster.api_key, command(cluster, "eu", "api-key", "create", "shop", "--wait=all")["key"]]
        blog = command(cluster, "us", "api-key", "create", "blog", "--wait=all")["key"]
        assert all(outcomes(cluster.nodes, key) == {"OK"} for key in (*revoked, blog))
        down.kill()

        def change(region, *words, status=0):
            return command(cluster, region, *words, status=status, timeout="1s")

        with cluster.wan.partitioned():
            for key in revoked:
                receipt = change("eu", "api-key", "revoke", key_id(key), "--wait=all", status=5)["receipt"]
                assert [(it["region"], it["applied"]) for it in receipt["regions"]] == [("eu", True), ("us", False)]
                assert outcome(eu, key) == "BAD_API_KEY"
                wait_until("us still accepts the key", lambda key=key: outcome(us, key) == "OK")
            revoked.append(change("us", "api-key", "create", "shop")["key"])
            change("eu", "api-key", "revoke", key_id(revoked[-1]), status=1)
            change("eu", "api-key", "revoke", key_id(revoked[-1]), "--force")
            # The later changes are the laxer ones, so last-writer-wins would fail this test.
            change("eu", "access", "set", "blog", "--grant=app:blog*")
            change("us", "access", "set", "blog", "--grant=app:blog-us,app:shop")
            change("eu", "redis-rule", "set", "login:", "--after-delete=never")
            change("us", "redis-rule", "set", "login:", "--after-delete=always")
            # Only this node's disk has the revocations.
            eu.kill()
            assert "OK" not in start_and_probe(eu, binaries, revoked)

        wait_until("us has the revocations", lambda: outcomes(cluster.nodes[:3], revoked[-1]) == {"BAD_API_KEY"})
        # The new node joins while the other is still down.
        for node in (joining, down):
            assert "OK" not in start_and_probe(node, binaries, revoked), node.name
        cluster.nodes.append(joining)
        cluster.settle()
        assert all(outcomes(cluster.nodes, key) == {"BAD_API_KEY"} for key in revoked)
        assert outcomes(cluster.nodes, blog, "blog-us") == {"OK"}
        assert outcomes(cluster.nodes, blog, "blog-eu") == outcomes(cluster.nodes, blog, "shop") == {"NOT_GRANTED"}
        assert not any(stores_stale_save(node, f"login:{node.name}") for node in cluster.nodes)
        receipt = command(cluster, "us", "api-key", "revoke", key_id(revoked[0]), "--wait=all")["receipt"]
        assert sum(region["replicas_applied"] for region in receipt["regions"]) == 5

        # A change that has seen the conflict resolves it.
        command(cluster, "us", "access", "set", "blog", "--grant=app:shop", "--wait=all")
        assert outcomes(cluster.nodes, blog) == {"OK"}


def test_starting_node_checks_no_key_until_it_has_the_rules(two_regions, binaries):
    cluster = two_regions
    _, us = cluster.nodes
    key = command(cluster, "eu", "api-key", "create", "shop", "--wait=all")["key"]
    assert outcome(us, key) == "OK"
    us.kill()
    command(cluster, "eu", "api-key", "revoke", key_id(key), timeout="1s")
    # A starting node gives up on its peers after this time, and serves without them.
    us.config.write_text(us.config.read_text().replace("reconnect_ms_max = 500", "reconnect_ms_max = 60000"))
    with cluster.wan.partitioned():
        us.start(binaries)
        wait_until("the port is open", lambda: outcome(us, key), ignore=(OSError,))
        # Without the wait, the node would admit the first key, and know that the second is invalid.
        assert [outcome(us, it) for it in (key, f"{key}x")] == ["NOT_READY", "NOT_READY"]
    seen = set()
    wait_until("the node rejects the key", lambda: seen.add(outcome(us, key)) or "BAD_API_KEY" in seen, interval=0.001)
    assert "OK" not in seen
    cluster.settle()


def test_oldest_key_revocation_is_pruned_only_after_a_network_partition(two_regions):
    cluster = two_regions
    eu, _ = cluster.nodes
    oldest = key_id(command(cluster, "eu", "api-key", "create", "shop")["key"])
    command(cluster, "eu", "api-key", "revoke", oldest)

    def survives_resets(*clients, timeout=20):
        """A reset client counts toward the same limit as a revoked key, and takes one request instead of two."""
        with closing(GrpcClient(eu.grpc_port, cluster.certificates)) as operator, ThreadPoolExecutor(32) as pool:
            requests = ({"client": client, "reset": True} for client in clients)
            list(pool.map(lambda request: operator(f"{ACCESS}/SetGrants", request, timeout), requests))
            return oldest in {key["id"] for key in operator(f"{ACCESS}/ListApiKeys", {})["keys"]}

    # During the partition, each of these changes would wait for its deadline.
    assert survives_resets(*(f"client{number}" for number in range(ENDED_SUBJECTS_MAX - 1)))
    with cluster.wan.partitioned():
        # After a restart, the other region counts as lagging immediately.
        eu.restart()
        assert survives_resets("excess", timeout=2)
    wait_until("a change prunes the revocation", lambda: not survives_resets("excess"))


def test_frozen_node_blocks_no_revocation(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        *healthy, frozen = cluster.start(SMALL).nodes
        with frozen.frozen():
            for node in healthy:
                with node.connect() as redis:
                    wait_until("the node is evicted", lambda redis=redis: redis("INCR", "writes") in range(1, 1_000))
            for client in ("blog", "wiki", "shop"):
                assert not command(cluster, "eu", "access", "revoke", client, timeout="1s")["receipt"]["complete"]
            wait_until("both nodes deny the client", lambda: outcomes(healthy, cluster.api_key) == {"NOT_GRANTED"})
