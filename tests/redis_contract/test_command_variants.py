"""Compares cursor scans and read-only scripts with Redis. A scan may use any order and any number of pages."""

import hashlib

import pytest

from tests.support.resp import Client, Error

pytestmark = pytest.mark.parametrize("cluster", ["three_nodes"], indirect=True)
# The large sorted set has shards.
SIZES = {"small": 12, "large": 300}


@pytest.fixture
def clients(cluster, control_port):
    with cluster.nodes[1].connect() as subject, Client(control_port) as control:
        for client in (subject, control):
            client("SET", "string", "value")
            for name, size in SIZES.items():
                members = [f"member{index}" for index in range(size)]
                client("SADD", f"set:{name}", *members)
                client("HSET", f"hash:{name}", *(part for it in members for part in (it, it.upper())))
                client("ZADD", f"zset:{name}", *(part for at, it in enumerate(members) for part in (str(at / 4), it)))
        yield subject, control


def scan(client, command, options):
    width = 2 if command[0] in ("HSCAN", "ZSCAN") else 1
    found = set()
    cursor = 0
    while cursor != b"0":
        reply = client(*command, cursor, *options)
        if isinstance(reply, Error):
            return reply
        cursor, items = reply
        found |= {tuple(items[at : at + width]) for at in range(0, len(items), width)}
    return found


@pytest.mark.parametrize(("command", "kind"), [("HSCAN", "hash"), ("SSCAN", "set"), ("ZSCAN", "zset")])
def test_member_scans(clients, command, kind):
    subject, control = clients
    for key in (f"{kind}:small", f"{kind}:large", "missing", "string"):
        for options in ("", "MATCH *r1* COUNT 7", "MATCH none", "COUNT 0", "MATCH", "TYPE set"):
            arguments = ([command, key], options.split())
            assert scan(subject, *arguments) == scan(control, *arguments), arguments
        assert subject(command, key, "x") == control(command, key, "x")
    for cursor in ("", -1):
        assert subject(command, "missing", cursor) == control(command, "missing", cursor)


@pytest.mark.parametrize("options", ["TYPE string", "TYPE ZSET", "TYPE hash MATCH *:small", "TYPE list"])
def test_scan_by_type(clients, options):
    subject, control = (scan(client, ["SCAN"], options.split()) for client in clients)
    assert subject == control


@pytest.mark.parametrize("call", ["'get', KEYS[1]", "'set', KEYS[1], 1", "'getdel', KEYS[1]", "'publish', 'news', 1"])
@pytest.mark.parametrize("shebang", ["", "#!lua\n"])
def test_read_only_scripts(clients, call, shebang):
    script = f"{shebang}return redis.call({call})"
    by_text = ["EVAL_RO", script, 1, "string"]
    by_hash = ["EVALSHA_RO", hashlib.sha1(script.encode()).hexdigest(), 1, "string"]
    commands = [by_hash, by_text, by_hash, ["MULTI"], ["APPEND", "string", "!"], by_text, ["EXEC"], ["GET", "string"]]
    subject, control = (client.pipeline(commands) for client in clients)
    assert subject == control
