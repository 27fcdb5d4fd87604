"""A sorted set that has lost most of its members, on five nodes while another region is down."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.redis_contract.test_shards import scored
from tests.support.cluster import Cluster
from tests.support.resp import Client

MEMBERS = range(2_600)
# The latest members are in the deepest shards.
LEFT = MEMBERS[-10:]


@pytest.fixture(scope="module")
def nodes(binaries, tmp_path_factory):
    with Cluster(binaries, tmp_path_factory.mktemp("sparse"), eu=5, us=1) as cluster:
        *nodes, remote = cluster.start().nodes
        remote.kill()
        yield nodes


def thin_out(client, key, removed=MEMBERS[:-10]):
    batches = [removed[start : start + 500] for start in range(0, len(removed), 500)]
    for batch in [*batches, LEFT]:
        client("ZADD", key, *scored(batch, 1))
    for batch in batches:
        client("ZREM", key, *batch)


def test_replies_match_redis_until_the_last_member_is_gone(nodes, control_port, pytestconfig, stack):
    rng = random.Random(pytestconfig.option.seed)
    clients = [stack.enter_context(node.connect()) for node in nodes]
    control = stack.enter_context(Client(control_port))
    for client in (clients[0], control):
        thin_out(client, "drained")
    for member in rng.sample(LEFT, len(LEFT)):
        writes = [("ZADD", 2, f"new{member}"), ("ZREM", f"new{member}"), ("ZREM", member)]
        for write in writes:
            for name, *arguments in [write, ("EXISTS",), ("ZRANGEBYSCORE", 0, 2)]:
                command = (name, "drained", *arguments)
                assert rng.choice(clients)(*command) == control(*command), command
    assert [client("EXISTS", "drained") for client in clients] == [0] * len(nodes)


# The larger set has more than 1,024 shards, and none is detached while a region is down.
@pytest.mark.parametrize("removed", [MEMBERS[:-10], range(-36_000, 0)], ids=len)
def test_range_reads_see_each_write_whole_or_not_at_all(nodes, removed):
    key = f"flipped:{len(removed)}"

    def write(client):
        for score in [2, 1] * 25:
            client("ZADD", key, *scored(LEFT, score))

    def count_until_done(node):
        counts = set()
        with node.connect() as client:
            while not writer.done():
                counts.add(client("ZCOUNT", key, 1, 1))
        return counts

    with nodes[0].connect() as client, ThreadPoolExecutor(len(nodes) + 1) as pool:
        thin_out(client, key, removed)
        writer = pool.submit(write, client)
        assert set().union(*pool.map(count_until_done, nodes)) == {0, len(LEFT)}
        writer.result()
