"""A transaction stays whole when it is large, and when a flush races it."""

import pytest

pytestmark = pytest.mark.parametrize("cluster", ["three_nodes"], indirect=True)


def test_flush_deletes_all_of_a_concurrent_mset_or_none(cluster, stack):
    flusher, writer = (stack.enter_context(node.connect()) for node in cluster.nodes[:2])
    keys = [f"flushed:{index}" for index in range(20)]
    for _ in range(20):
        writer.send([("MSET", *(part for key in keys for part in (key, 1)))])
        assert (flusher("FLUSHDB"), writer.read()) == ("OK", "OK")
        assert flusher("EXISTS", *keys) in (0, len(keys))
        assert flusher("FLUSHDB") == "OK"


def test_transaction_may_exceed_the_forwarding_limit_of_each_owner(cluster):
    keys = [f"large:{index}" for index in range(56)]
    script = "for _, key in ipairs(KEYS) do redis.call('SETRANGE', key, 999999, 'x') end"
    with cluster.nodes[0].connect() as client:
        assert client("EVAL", script, len(keys), *keys) is None
        assert set(client.pipeline([("STRLEN", key) for key in keys])) == {1_000_000}
