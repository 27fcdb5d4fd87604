"""A long pipeline on a few keys gets the replies of Redis, although its commands and scripts run concurrently."""

import hashlib
from random import Random

import pytest

from tests.support.polling import wait_until
from tests.support.resp import Client, Error

pytestmark = pytest.mark.parametrize("cluster", ["one_node", "five_nodes"], indirect=True)

RATE_LIMIT = "local hits = redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], 3600000) return hits"
SCRIPTS = [
    RATE_LIMIT,
    "local key = KEYS[1] if redis.call('EXISTS', key) == 1 then redis.call('APPEND', key, ARGV[1]) end return 1",
    "return {redis.pcall('HINCRBY', KEYS[1], 'field', 1), redis.call('TYPE', KEYS[1])}",
    # The write stays although the script fails.
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.error_reply('ERR no')",
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('PEXPIRE', KEYS[1], 0)",
    # These are too slow or too large for an attempt, and must still apply once.
    "local hits = redis.pcall('INCR', KEYS[1]) for _ = 1, 100000 do end return hits",
    "return {redis.pcall('INCR', KEYS[1]), #string.rep('x', 3000000)}",
    # Commands on the undeclared key must not overtake this one.
    "return {redis.pcall('INCR', KEYS[1]), redis.pcall('INCR', ARGV[2])}",
]


def random_commands(rng, keys):
    key, other = rng.sample(keys, 2)
    value = rng.randrange(10)
    plain = [("INCR", key), ("GET", key), ("SET", key, value), ("EXPIRE", key, 3600), ("HSET", key, "field", value)]
    return rng.choice(
        [
            *([command] for command in plain),
            [("DEL", key)],
            [("MGET", key, other)],
            [("MSET", key, value, other, value)],
            [("EVALSHA", hashlib.sha1(RATE_LIMIT.encode()).hexdigest(), 1, key)],
            [("EVAL", rng.choice(SCRIPTS), 1, key, value, other)],
            [("EVAL", rng.choice(SCRIPTS), 1, key, value, other)],
            [("MULTI",), *rng.choices([*plain, ("EVAL", RATE_LIMIT, 1, key)], k=3), ("EXEC",)],
        ]
    )


def without_details(reply):
    if isinstance(reply, list):
        return [without_details(item) for item in reply]
    return Error(reply.text.split()[0]) if isinstance(reply, Error) else reply


def test_replies_match_redis(cluster, control_port, pytestconfig):
    rng = Random(pytestconfig.option.seed)
    for node in cluster.nodes:
        keys = [f"pipeline:{node.name}:{index}" for index in range(6)]
        # Only this `EVAL` loads the script for the `EVALSHA` commands behind it.
        commands = [("SCRIPT", "FLUSH"), ("EVAL", RATE_LIMIT, 1, keys[0])]
        commands += [command for _ in range(400) for command in random_commands(rng, keys)]
        with node.connect() as client, Client(control_port) as control:
            replies = zip(commands, client.pipeline(commands), control.pipeline(commands), strict=True)
        for index, (command, reply, expected) in enumerate(replies):
            assert without_details(reply) == without_details(expected), f"command {index} at {node.name}: {command}"


def test_commands_of_a_block_are_counted_at_the_clients_node(cluster):
    def counts(client):
        lines = (line.split(":") for line in client.text("INFO", "commandstats").split() if ":" in line)
        fields = {name: dict(field.split("=") for field in rest.split(",")) for name, rest in lines}
        stats = [fields.get(f"cmdstat_{name}", {}) for name in ("exec", "incrby", "hincrby")]
        return [int(stat.get(field, 0)) for stat in stats for field in ("calls", "failed_calls")]

    with cluster.nodes[0].connect() as client:
        before = counts(client)
        for key in (f"counted:{index}" for index in range(20)):
            client.pipeline([("MULTI",), ("INCRBY", key, 1), ("HINCRBY", key, "field", 1), ("EXEC",)])
        assert [after - old for after, old in zip(counts(client), before, strict=True)] == [20, 0, 20, 0, 20, 20]


@pytest.mark.parametrize(
    "write",
    [
        lambda key, value: [("MULTI",), ("SET", key, value), ("EXEC",)],
        lambda key, value: [("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, key, value)],
        lambda key, value: [("SET", key, value)],
    ],
    ids=["multi", "script", "command"],
)
def test_release_of_a_lock_does_not_overtake_a_write(cluster, stack, write):
    holder, busy, reader = (stack.enter_context(cluster.nodes[0].connect()) for _ in range(3))
    for index in range(10):
        data, lock = f"guarded:{index}", f"guard:{index}"
        assert holder("MSET", data, "old", lock, 1) == "OK"
        # This script keeps the key locked for a while.
        busy.send([("EVAL", "for _ = 1, 2000000 do end", 2, data, "unrelated")])
        commands = [*write(data, "new"), ("DEL", lock)]
        holder.send(commands)
        wait_until("the lock is released", lambda lock=lock: reader("EXISTS", lock) == 0, interval=0)
        assert reader("GET", data) == b"new"
        assert ([holder.read() for _ in commands][-1], busy.read()) == (1, None)


@pytest.mark.parametrize("read", ["GET", "GETEX"])
def test_read_does_not_overtake_the_acquisition_of_a_lock(cluster, stack, read):
    waiter, holder = (stack.enter_context(cluster.nodes[0].connect()) for _ in range(2))
    release = "for _ = 1, 2000000 do end redis.call('SET', KEYS[1], 'new') return redis.call('DEL', KEYS[2])"
    outcomes = set()
    for index in range(10):
        data, lock = f"handed:{index}", f"handover:{index}"
        assert holder("MSET", data, "old", lock, 1) == "OK"
        holder.send([("EVAL", release, 2, data, lock)])
        attempt = [("SET", lock, 2, "NX"), (read, data)]
        while (replies := waiter.pipeline(attempt))[0] is None:
            pass
        outcomes.add((*replies, holder.read()))
    assert outcomes == {("OK", b"new", 1)}
