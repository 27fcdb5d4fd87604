"""The features of data format 10 wait until no node of the previous release is left, because it would misread them."""

import pytest

from tests.support.cluster import Cluster
from tests.support.polling import wait_until

EXPIRATIONS = "spring:session:expirations:4102444800000"
SET_MEMBERS_MAX = 16_384


def test_new_features_wait_for_all_nodes(pytestconfig, binaries, tmp_path):
    if not pytestconfig.option.old_binaries:
        pytest.skip("the previous release is missing: pass --old-binaries")
    with Cluster(pytestconfig.option.old_binaries.resolve(), tmp_path, eu=1, us=1) as cluster:

        def upgrade(node):
            node.stop()
            node.start(binaries)
            node.wait_until_ready()
            cluster.settle()

        first, last = cluster.start("api.adopted_ids_allowed = true").nodes
        upgrade(first)
        assert len(cluster.call("eu", "Create", shortId=True)["sessionId"]) == 43
        with pytest.raises(AssertionError, match="upgrade all nodes"):
            cluster.call("eu", "Create", adoptedSessionId="x" * 32, switchedAtMs=1)
        with first.connect() as client:
            assert "upgrade all nodes" in client("ZADD", "sorted", 1, "a").text
            assert client("SADD", EXPIRATIONS, *range(SET_MEMBERS_MAX)) == SET_MEMBERS_MAX
            assert "LIMIT_EXCEEDED" in client("SADD", EXPIRATIONS, "more").text
            cluster.settle()
            with last.connect() as old:
                assert old("SCARD", EXPIRATIONS) == SET_MEMBERS_MAX
            upgrade(last)
            wait_until("sorted sets are enabled", lambda: client("ZADD", "sorted", 1, "a") == 1)
            assert client("SADD", EXPIRATIONS, "more") == 1
        cluster.settle()
        with last.connect() as client:
            assert client.pipeline([["SCARD", EXPIRATIONS], ["ZSCORE", "sorted", "a"]]) == [SET_MEMBERS_MAX + 1, b"1"]
        wait_until("the switch is permanent", lambda: "the cluster uses data format 10" in last.log.read_text())
