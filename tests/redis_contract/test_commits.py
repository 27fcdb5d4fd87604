"""A transaction stays whole when it is large, and when a flush races it."""

import pytest

from tests.support.cluster import Cluster

# The timeout leaves a busy machine enough time for the large transaction.
SMALL_LINKS = 'replication.forward_bytes_max = "1MiB"\napi.call_timeout_default_ms = 25000\n'


@pytest.mark.parametrize("cluster", ["three_nodes"], indirect=True)
def test_flush_deletes_all_of_a_concurrent_mset_or_none(cluster, stack):
    flusher, writer = (stack.enter_context(node.connect()) for node in cluster.nodes[:2])
    keys = [f"flushed:{index}" for index in range(20)]
    for _ in range(20):
        writer.send([("MSET", *(part for key in keys for part in (key, 1)))])
        assert (flusher("FLUSHDB"), writer.read()) == ("OK", "OK")
        assert flusher("EXISTS", *keys) in (0, len(keys))
        assert flusher("FLUSHDB") == "OK"


def test_transaction_may_exceed_the_forwarding_limit_of_each_owner(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start(SMALL_LINKS)
    keys = [f"large:{index}" for index in range(20)]
    with cluster.nodes[0].connect() as client:
        assert client("MSET", *(part for key in keys for part in (key, "x" * 400_000))) == "OK"
        assert set(client.pipeline([("STRLEN", key) for key in keys])) == {400_000}
