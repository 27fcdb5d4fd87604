"""The cluster's access rules during an upgrade from a release that ignores them."""

import pytest

from tests.access.rules import command, key_id, outcome, outcomes
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run_combined


def test_only_revocations_are_accepted_until_all_nodes_are_upgraded(pytestconfig, binaries, tmp_path):
    if not pytestconfig.option.old_binaries:
        pytest.skip("the previous release is missing: pass --old-binaries")
    with Cluster(pytestconfig.option.old_binaries.resolve(), tmp_path, eu=1, us=1) as cluster:

        def upgrade(node):
            node.stop()
            node.start(binaries)
            node.wait_until_ready()
            cluster.settle()

        first, last = cluster.start().nodes
        session = cluster.call("us", "Create")["sessionId"]
        upgrade(first)
        cluster.binaries = binaries
        for region in cluster.regions:
            words = ["api-key", "create", "shop", "--region", region]
            assert "upgrade all nodes" in run_combined(*cluster.command_at(first), *words, status=None)
        receipt = command(cluster, "eu", "api-key", "revoke", key_id(cluster.api_key))["receipt"]
        assert receipt["awaits_upgrade"]
        assert not any(region["applied"] for region in receipt["regions"])
        assert [outcome(node, cluster.api_key) for node in cluster.nodes] == ["BAD_API_KEY", "OK"]

        upgrade(last)
        assert outcomes(cluster.nodes, cluster.api_key) == {"BAD_API_KEY"}
        cluster.api_key = command(cluster, "eu", "api-key", "create", "shop", "--wait=all")["key"]
        assert cluster.call("us", "Get", sessionId=session)
        wait_until("the switch is permanent", lambda: "the cluster uses data format 11" in last.log.read_text())
