"""A `MULTI` block stays one transaction around commands that use no key, and listings inside it show its writes."""

import hashlib
import random

import pytest

from tests.support.resp import Client, Error, Typed

pytestmark = pytest.mark.parametrize("cluster", ["three_nodes"], indirect=True)

DATABASE = 9
SHARDED = "shop:expirations:4102444800000"
SCRIPT = "return redis.call('INCR', KEYS[1])"
SCRIPT_HASH = hashlib.sha1(SCRIPT.encode()).hexdigest()
LISTINGS = [("KEYS", "*"), ("KEYS", "k[01]"), ("DBSIZE",), ("SCAN", 0, "COUNT", 1_000, "TYPE", "string")]
KEYLESS = [("INFO", "server"), ("SELECT", DATABASE), ("SELECT", 99), ("SCRIPT", "LOAD", SCRIPT), *LISTINGS]


@pytest.fixture
def client(cluster):
    with cluster.nodes[0].connect() as client:
        assert client.pipeline([("SELECT", DATABASE), ("FLUSHDB",), ("SCRIPT", "FLUSH")]) == ["OK"] * 3
        yield client


def run_block(client, *commands):
    return client.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]


def comparable(reply):
    """Sorts the names in listings."""
    if not isinstance(reply, list):
        return reply.text if isinstance(reply, Error) else reply
    return sorted(reply) if all(isinstance(it, bytes) for it in reply) else [comparable(it) for it in reply]


@pytest.mark.parametrize("between", KEYLESS, ids=lambda command: "_".join(map(str, command[:2])))
def test_block_that_cannot_finish_writes_nothing(client, between):
    replies = run_block(client, ("SET", "first", 1), between, ("EVAL", "redis.call('LPUSH', KEYS[1], 1)", 1, "last"))
    assert "UNSUPPORTED" in replies[-1].text
    assert client("EXISTS", "first") == 0


def test_block_may_watch_and_write_another_database(cluster, client):
    block = [("SELECT", DATABASE), ("INCR", "watched"), ("SELECT", 0)]
    assert client.pipeline([("WATCH", "watched"), ("SELECT", 0)]) == ["OK", "OK"]
    assert run_block(client, *block) == ["OK", 1, "OK"]
    assert client.pipeline([("SELECT", DATABASE), ("WATCH", "watched"), ("INCR", "watched"), ("SELECT", 0)])[2] == 2
    assert run_block(client, *block) == Typed("*", "-1")
    assert client.pipeline([("GET", "watched"), ("SELECT", DATABASE), ("GET", "watched")]) == [None, "OK", b"2"]


def random_command(rng):
    key, other = (f"k{number}" for number in rng.sample(range(4), 2))
    writes = [("SET", key, 1), ("HSET", key, "a", 1), ("HDEL", key, "a"), ("DEL", key), ("RENAME", key, other)]
    writes += [("EXPIRE", key, 0), ("SADD", SHARDED, *range(200)), ("SREM", SHARDED, *range(150)), ("DEL", SHARDED)]
    writes += [("SREM", SHARDED, *range(150, 200))]
    return rng.choice(rng.choice([writes, writes, LISTINGS]))


def test_listings_match_redis(client, control_port, pytestconfig):
    rng = random.Random(pytestconfig.option.seed)
    with Client(control_port) as control:
        control("SELECT", DATABASE)
        for _ in range(60):
            commands = [random_command(rng) for _ in range(8)]
            if rng.random() < 0.5:
                calls = (", ".join(repr(str(part)) for part in command) for command in commands)
                results = (
                    f"(function(r) return type(r) == 'table' and r.err and 0 or r end)(redis.pcall({it}))"
                    for it in calls
                )
                commands = [("EVAL", f"return {{{', '.join(results)}}}", 0)]
            assert comparable(run_block(client, *commands)) == comparable(run_block(control, *commands)), commands


def test_scan_in_a_block_returns_each_new_key_on_one_page(client):
    assert client("MSET", *(part for number in range(40) for part in (f"old{number}", 1))) == "OK"
    added = [f"new{number}" for number in range(40)]
    write = ("MSET", *(part for name in added for part in (name, 1)))
    cursor, pages = b"0", []
    while not pages or cursor != b"0":
        _, (cursor, names), _ = run_block(client, write, ("SCAN", cursor, "MATCH", "new*"), ("DEL", *added))
        pages.append(names)
    assert len(pages) > 1
    assert sorted(name.decode() for page in pages for name in page) == sorted(added)


def test_script_hashes_match_redis(client, control_port):
    call = ("EVALSHA", SCRIPT_HASH.upper(), 1, "counter")
    flush = ("SCRIPT", "FLUSH")
    commands = [call, ("SCRIPT", "LOAD", SCRIPT), call, flush, call, ("EVAL", SCRIPT, 1, "counter"), call, flush, call]
    with Client(control_port) as control:
        assert comparable(run_block(client, *commands)) == comparable(run_block(control, *commands))


def test_block_continues_after_a_flush_and_in_another_database(client):
    commands = [("SET", "a", 1), ("FLUSHDB",), ("SET", "b", 1), ("SELECT", 10), ("SET", "c", 1), ("SELECT", DATABASE)]
    assert run_block(client, *commands, ("KEYS", "*")) == ["OK"] * 6 + [[b"b"]]
    assert client.pipeline([("SELECT", 10), ("GETDEL", "c")]) == ["OK", b"1"]
