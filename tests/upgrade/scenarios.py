"""The lifecycles of keys. Each is an endless sequence of writes, with their replies and the resulting content.

Each key has one writer and no value is written twice, so a read identifies the write that it returns.
"""

import itertools
import json
import secrets
from typing import NamedTuple

TTL_S = 86_400
RELEASE_LOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
BINARY = "".join(map(chr, range(256)))


class Write(NamedTuple):
    key: str
    command: tuple
    reply: object
    # A string or None, a dict for a hash, or a set.
    content: object


def new_key(prefix):
    return prefix + secrets.token_hex(16)


def store(key, value):
    return Write(key, ("SET", key, value, "EX", TTL_S), "OK", value)


def delete(key, content=None):
    return Write(key, ("DEL", key), 1, content)


def compact(document):
    return json.dumps(document, separators=(",", ":"))


def logouts():
    while True:
        key = new_key("sess:")
        session = {"cookie": {"originalMaxAge": None}, "passport": {"user": "ada"}}
        yield store(key, compact({**session, "views": 1}))
        yield store(key, compact({**session, "views": 2}))
        yield delete(key)
        # A request that started before the logout saves the session.
        yield store(key, compact({**session, "views": 3}))._replace(content=None)


def reused_string():
    key = new_key("cache:")
    for number in itertools.count():
        yield store(key, f"first {number} {BINARY}")
        yield store(key, f"second {number} " + "x" * 40_000)
        yield delete(key)


def json_document():
    key = new_key("json:")
    for number in itertools.count():
        yield store(key, compact({"user": "ada", "number": number, f"item{number}": [1, {"a": None}]}))
        if number % 5 == 4:
            yield delete(key)


def lock():
    key = new_key("lock:")
    for token in map(str, itertools.count()):
        yield Write(key, ("SET", key, token, "NX", "EX", TTL_S), "OK", token)
        yield Write(key, ("SET", key, "rival", "NX", "EX", TTL_S), None, token)
        yield Write(key, ("EVAL", RELEASE_LOCK, 1, key, token), 1, None)


def counter():
    key = f"n:{secrets.token_hex(4)}"
    for number in itertools.count(1):
        yield Write(key, ("INCR", key), number, str(number))


def reused_hash():
    key = new_key("cart:")
    for number in map(str, itertools.count()):
        yield Write(key, ("HSET", key, "a", number, "b", BINARY), 2, {"a": number, "b": BINARY})
        yield Write(key, ("HSET", key, "c", number), 1, {"a": number, "b": BINARY, "c": number})
        yield Write(key, ("HDEL", key, "a"), 1, {"b": BINARY, "c": number})
        yield delete(key, {})


def reused_set():
    key = new_key("tags:")
    for number in map(str, itertools.count()):
        yield Write(key, ("SADD", key, "a", number), 2, {"a", number})
        yield Write(key, ("SREM", key, "a"), 1, {number})
        yield delete(key, set())


SCENARIOS = (logouts, reused_string, json_document, lock, counter, reused_hash, reused_set)
