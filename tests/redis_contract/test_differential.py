"""Every reply equals that of redis-server 7.0, except where a logout rule discards a write."""

import pytest

from tests.redis_contract.differential import Differential


@pytest.mark.parametrize("cluster", ["one_node", "five_nodes"], indirect=True)
def test_replies_match_redis(cluster, control_port, pytestconfig):
    rounds = pytestconfig.option.rounds
    offsets = range(2 * rounds) if len(cluster.nodes) == 1 else range(2 * rounds, 3 * rounds)
    test = Differential([node.redis_port for node in cluster.nodes], control_port)
    test.run([str(pytestconfig.option.seed + offset) for offset in offsets])
    test.check_coverage()
    for rule in ("never", "if_seen_absent"):
        assert test.discards[rule] > 0, f"no write was generated that `{rule}` discards"
        counts = [node.metric("sojourn_redis_discarded_writes_total", f'rule="{rule}"') for node in cluster.nodes]
        assert sum(counts) == test.discards[rule], f"writes discarded by `{rule}`"
    print(f"{test.sent.total():,} commands of {len(test.sent)} kinds, {test.discards.total()} discards")
