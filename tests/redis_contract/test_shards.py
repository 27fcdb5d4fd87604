"""Collections that span several records."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.redis_contract.compare import difference
from tests.redis_contract.generator import BATCH_SCRIPT, Unit, parts
from tests.support.resp import Client, Typed

pytestmark = pytest.mark.parametrize("cluster", ["two_regions"], indirect=True)

# Both sets and sorted sets can have shards under these names.
KEYS = [f"shop:expirations:{4_102_444_800_000 + minute}" for minute in range(2)]


def scored(members, score):
    return [part for member in members for part in (score, member)]


def random_command(rng, size):
    key, other = rng.sample(KEYS, 2)
    member = rng.randrange(size)
    score = rng.randrange(5)
    many = rng.sample(range(size), rng.choice((2, size // 2, size - 1, size)))
    if (key == KEYS[0]) == (rng.random() < 0.95):
        typed = [("SADD", *many), ("SREM", *many), ("SMISMEMBER", *many), ("SMEMBERS",), ("SCARD",)]
        typed += [("SADD", member), ("SREM", member), ("SISMEMBER", member)] * 2
    else:
        typed = [("ZADD", *scored(many, score)), ("ZADD", "GT", "CH", *scored(many, score)), ("ZREM", *many)]
        typed += [("ZADD", score, member), ("ZREM", member), ("ZINCRBY", 1, member), ("ZSCORE", member)] * 2
        typed += [("ZRANGE", 0, -1, "WITHSCORES"), ("ZREVRANGEBYSCORE", score, 1, "LIMIT", 1, 9), ("ZRANK", member)]
        typed += [("ZCOUNT", 1, score), ("ZREMRANGEBYSCORE", 0, score), ("ZREMRANGEBYRANK", 1, -1)]
    generic = [("TYPE",), ("TTL",), ("EXPIRE", 9_000), ("PERSIST",), ("GETDEL",)]
    replacing = [("DEL",), ("DEL",), ("RENAME", other), ("SET", "text"), ("HSET", "a", 1), ("EXPIRE", 0)]
    name, *arguments = rng.choice(rng.choices([typed, generic, replacing], [75, 20, 5])[0])
    return parts(name, key, *arguments)


def random_unit(rng, size):
    commands = [random_command(rng, size) for _ in range(4)]
    arguments = [part for command in commands for part in parts(len(command), *command)]
    units = [
        Unit(commands[:1]),
        Unit([[b"MULTI"], *commands, [b"EXEC"]], commands),
        Unit([parts("EVAL", BATCH_SCRIPT, 0, *arguments)], commands),
        Unit([parts("KEYS", "shop:*")]),
    ]
    return rng.choices(units, [80, 10, 7 if size < 1_000 else 0, 3])[0]


@pytest.mark.parametrize(("size", "steps"), [(140, 800), (400, 600), (2_600, 100)])
def test_replies_match_redis(cluster, control_port, pytestconfig, stack, size, steps):
    rng = random.Random(f"{pytestconfig.option.seed} {size}")
    clients = [stack.enter_context(node.connect()) for node in cluster.nodes[:2]]
    control = stack.enter_context(Client(control_port))
    for client in (clients[0], control):
        client.pipeline([["DEL", *KEYS], ["SADD", KEYS[0], *range(size)], ["ZADD", KEYS[1], *scored(range(size), 1)]])
    for step in range(steps):
        unit = random_unit(rng, size)
        found = difference(unit, rng.choice(clients).pipeline(unit.wire), control.pipeline(unit.wire))
        assert not found, f"step {step}: {found[:80]} ... {found[-700:]}"


def test_concurrent_writes_are_atomic_while_the_tree_grows_and_empties(cluster):
    def on_four_connections(*command):
        def send(node):
            with node.connect() as client:
                return [int(client(*command, member)) for member in range(250)]

        with ThreadPoolExecutor(4) as pool:
            return {tuple(sorted(replies)) for replies in zip(*pool.map(send, cluster.nodes[:2] * 2), strict=True)}

    assert on_four_connections("ZINCRBY", "contended", 1) == {(1, 2, 3, 4)}
    assert on_four_connections("ZREM", "contended") == {(0, 0, 0, 1)}
    with cluster.nodes[0].connect() as client:
        assert client.pipeline([["EXISTS", "contended"], ["KEYS", "contended"]]) == [0, []]


def test_range_reads_see_a_write_to_many_shards_whole_or_not_at_all(cluster):
    def write(rounds):
        with cluster.nodes[0].connect() as client:
            for score in [1, 2] * rounds:
                client("ZADD", "flipped", *scored(range(300), score))

    def count_until_done(node):
        counts = set()
        with node.connect() as client:
            while not writer.done():
                counts.add(client("ZCOUNT", "flipped", 1, 1))
        return counts

    # The root must not change, or it alone would reveal a concurrent write.
    with cluster.nodes[0].connect() as client:
        client("ZADD", "flipped", *scored(range(-128, 0), 0))
    write(1)
    with ThreadPoolExecutor(5) as pool:
        writer = pool.submit(write, 50)
        assert set().union(*pool.map(count_until_done, cluster.nodes[:2] * 2)) == {0, 300}
        writer.result()


def test_watch_covers_the_shards(cluster):
    with cluster.nodes[0].connect() as client:
        client("ZADD", "watched", *scored(range(300), 1))
        for command, result in ((["ZSCORE", "watched", 99], []), (["ZADD", "watched", 2, 99], Typed("*", "-1"))):
            assert client.pipeline([["WATCH", "watched"], command, ["MULTI"], ["EXEC"]])[-1] == result


@pytest.mark.parametrize(("before", "during"), [(10, 10), (100, 200), (1_500, 1_500)])
def test_members_merge_after_a_partition(cluster, before, during):
    key = f"merged:{before}"
    old = [f"old{number}" for number in range(before)]
    eu, us, both = ([f"{side}{number}" for number in range(during)] for side in ("eu", "us", "both"))
    with cluster.nodes[0].connect() as near, cluster.nodes[-1].connect() as far:
        near("ZADD", key, *scored(old, 1))
        cluster.settle()
        with cluster.wan.partitioned():
            near("ZADD", key, *scored(eu + both + old[0::4], 3))
            near("ZREM", key, *old[1::4], *old[2::4])
            # These scores are later, so they win although they are lower.
            far("ZADD", key, *scored(us + both + old[0::4] + old[1::4], 2))
        cluster.settle()
        expected = {1: old[3::4], 2: us + both + old[0::4] + old[1::4], 3: eu}
        for client in (near, far):
            for score, members in expected.items():
                assert client.text("ZRANGEBYSCORE", key, score, score) == sorted(members)
        # Each region has stored these members in a separate shard.
        for member in both[-10:]:
            assert near.pipeline([["ZREM", key, member], ["ZSCORE", key, member]]) == [1, None]


@pytest.mark.parametrize(("remote_change", "count"), [("addition", 1), ("removal", 0)])
def test_listing_shows_a_key_exactly_if_its_merged_shards_have_a_member(cluster, stack, remote_change, count):
    near, far = (stack.enter_context(cluster.node_in(region).connect()) for region in ("eu", "us"))
    for client in (near, far):
        client("SELECT", 11 + count)
    assert near("ZADD", "emptied", *scored(range(300), 1)) == 300
    cluster.settle()
    with cluster.wan.partitioned():
        if remote_change == "addition":
            assert (near("ZREM", "emptied", *range(300)), far("ZADD", "emptied", 1, "new")) == (300, 1)
        else:
            assert (near("ZREM", "emptied", *range(150)), far("ZREM", "emptied", *range(150, 300))) == (150, 150)
    cluster.settle()
    for client in (near, far):
        assert client.pipeline([("ZCARD", "emptied"), ("DBSIZE",)]) == [count, count]
        assert client("KEYS", "*") == [b"emptied"] * count


def test_limits(cluster):
    with cluster.nodes[-1].connect() as client:
        assert client("ZADD", "limited", 1, "x" * 1_024) == 1
        assert "LIMIT_EXCEEDED" in client("ZADD", "limited", 1, "x" * 1_025).text
        key = "large:expirations:4102444800000"
        assert client("SADD", key, *range(20_000)) == 20_000
        assert "LIMIT_EXCEEDED" in client("RENAME", key, "ordinary").text
        assert client("SCARD", key) == 20_000
