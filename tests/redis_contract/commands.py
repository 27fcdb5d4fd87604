"""What the differential test knows about commands: their syntax and their keys."""

from __future__ import annotations

from collections.abc import Sequence

Parts = Sequence[bytes]

# Lowercase words are placeholders that the generator fills in. `x+` is one to three of x, `x?` is optional,
# `x,y` is a sequence and `x|y` is a choice. The first letter is the type of key that the command is for.
READS = {
    "GET": "s key",
    "MGET": "s key+",
    "STRLEN": "s key",
    "GETRANGE": "s key index index",
    "HGET": "h key field",
    "HMGET": "h key field+",
    "HGETALL": "h key",
    "HKEYS": "h key",
    "HVALS": "h key",
    "HLEN": "h key",
    "HEXISTS": "h key field",
    "HSTRLEN": "h key field",
    "SMEMBERS": "m key",
    "SISMEMBER": "m key field",
    "SMISMEMBER": "m key field+",
    "SCARD": "m key",
    "ZSCORE": "z key field",
    "ZMSCORE": "z key field+",
    "ZCARD": "z key",
    "ZCOUNT": "z key bound bound",
    "ZRANK": "z key field",
    "ZREVRANK": "z key field",
    "ZRANGE": "z key index,index|bound,bound,BYSCORE REV? LIMIT,index,index? WITHSCORES?",
    "ZREVRANGE": "z key index index WITHSCORES?",
    "ZRANGEBYSCORE": "z key bound,bound|-INF,+INF WITHSCORES? LIMIT,index,index?",
    "ZREVRANGEBYSCORE": "z key bound,bound|+INF,-INF LIMIT,index,index? WITHSCORES?",
    "EXISTS": "* key+",
    "TOUCH": "* key+",
    "TYPE": "* key",
    "TTL": "* key",
    "PTTL": "* key",
    "EXPIRETIME": "* key",
    "PEXPIRETIME": "* key",
}
EXPIRY = "EX,seconds|PX,millis|EXAT,at_seconds|PXAT,at_millis"
WRITES = {
    "SET": f"s key value NX|XX? GET? {EXPIRY}|KEEPTTL?",
    "SETEX": "s key seconds value",
    "PSETEX": "s key millis value",
    "SETNX": "s key value",
    "GETSET": "s key value",
    "GETDEL": "s key",
    "GETEX": f"s key {EXPIRY}|PERSIST?",
    "MSET": "s key,value+",
    "MSETNX": "s key,value+",
    "APPEND": "s key suffix",
    "SETRANGE": "s key offset suffix",
    "INCR": "s key",
    "DECR": "s key",
    "INCRBY": "s key integer",
    "DECRBY": "s key integer",
    "HSET": "h key field,value+",
    "HMSET": "h key field,value+",
    "HSETNX": "h key field value",
    "HINCRBY": "h key field integer",
    "HDEL": "h key field+",
    "SADD": "m key field+",
    "SREM": "m key field+",
    "ZADD": "z key NX|XX? GT|LT? CH|INCR|GT? score,field+",
    "ZINCRBY": "z key score field",
    "ZREM": "z key field+",
    "ZREMRANGEBYRANK": "z key index index",
    "ZREMRANGEBYSCORE": "z key bound bound",
    "DEL": "* key+",
    "UNLINK": "* key+",
    "EXPIRE": "* key seconds NX|XX|GT|LT? XX|GT?",
    "PEXPIRE": "* key millis NX|XX|GT|LT?",
    "EXPIREAT": "* key at_seconds NX|XX|GT|LT?",
    "PEXPIREAT": "* key at_millis NX|XX|GT|LT?",
    "PERSIST": "* key",
    "RENAME": "* key key",
    "RENAMENX": "* key key",
}
KEY_COMMANDS = READS | WRITES
# These count as the connection's last read for the rule `if_seen_absent`.
OBSERVERS = {*READS, "GETEX", "GETDEL"}


def name_of(command: Parts) -> str:
    return command[0].decode().upper()


def keys_of(command: Parts) -> Parts:
    syntax = KEY_COMMANDS.get(name_of(command), "")[2:]
    if syntax in ("key+", "key key"):
        return command[1:]
    if syntax == "key,value+":
        return command[1::2]
    return command[1:2] if syntax else []
