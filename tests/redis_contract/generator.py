"""Seeded random commands, transactions and scripts."""

from __future__ import annotations

import hashlib
import random
import string
from collections.abc import Callable
from dataclasses import dataclass

from tests.redis_contract.commands import KEY_COMMANDS, OBSERVERS, WRITES, Parts, keys_of, name_of
from tests.support.resp import Argument, to_bytes

# Absolute expiry times start at 2100-01-01, later than any relative TTL ends.
FAR_FUTURE_SECONDS = 4_102_444_800
INTEGERS = (0, 1, -1, 7, -40, 2**31, 2**63 - 1, -(2**63), 2**63 - 2)
NOT_INTEGERS = (b"", b"x", b"1.5", b" 1", b"1 ", b"+1", b"01", b"-0", b"1e3", b"9223372036854775808")
SCORES = ("0", "1", "1", "2", "-1", "0.1", ".5", "1.798712345678E12", "1e21", "inf", "-inf", "+Infinity")
ODD_SCORES = ("nan", "1e400", "1e-400", "5e-324", "1e308", "1e", "(")
FIELDS = (b"a", b"b", b"c", b"", b"1", b"\xff\x00\r\n", b"redis.value", b"redis.key", b"redis.members", b"f" * 300)
JSON_VALUES = (
    b"{}",
    b'{"user":"ada","n":1}',
    b'{"n":1,"user":"ada"}',
    b'{"user":"bob","cart":[1,{"a":null}],"n":1.50}',
    b'{ "user" : "ada" }\n',
    b'{"a":1,"a":2}',
    b'{"\\u0061":"\\u00e9","":1e400,"redis.value":0}',
    b'{"passport":{"user":"ada"}}',
    b'{"user":',
    b"[1,2]",
)
PATTERNS = (b"*", b"sess*", b"*:*", b"plain:?*", b"[jn]*", b"[^p]*", b"*[0-4]", b"\\p*", b"missing", b"")
SCRIPTS = (
    b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
    b"local n = redis.call('incr', KEYS[1]) redis.call('set', KEYS[2], n) return {n, redis.call('get', KEYS[2])}",
    b"redis.call('set', KEYS[1], ARGV[1]) return redis.call('hget', KEYS[1], 'a')",
    b"return {1, 2.9, 'x', true, false, {ok = 'fine'}, {KEYS[1]}, nil, 5}",
    b"return redis.error_reply('LOCKED try later')",
    b"return redis.status_reply(redis.sha1hex(ARGV[1]))",
    b"return redis.call('set', KEYS[1], cjson.encode({n = #ARGV[1]}))",
    b"return redis.call('hset', KEYS[2], 'a', cmsgpack.pack({#ARGV[1], bit.bxor(5, 3)}))",
)
# Runs the commands in ARGV, each preceded by its length, and returns all replies.
BATCH_SCRIPT = b"""local replies, at = {}, 1
while at <= #ARGV do
  local length = tonumber(ARGV[at])
  replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + length))
  at = at + length + 1
end
return replies"""
# Commands without keys whose replies do not depend on which server it is.
KEYLESS = (
    "PING",
    "PING hello",
    "PING a b",
    "ECHO hello",
    "ECHO",
    "TIME",
    "ROLE",
    "DBSIZE",
    "AUTH secret",
    "HELLO 4",
    "SELECT 16",
    "SELECT x",
    "CLIENT SETNAME shop",
    "CLIENT GETNAME",
    "CONFIG GET no-such-setting",
    "COMMAND DOCS no-such-command",
    "INFO no-such-section",
    "PUBLISH nobody hello",
    "PUBSUB NUMSUB nobody",
    "EXEC",
    "DISCARD",
    "UNWATCH",
    # Neither server knows this probe. Other unknown commands have their own error code in Sojourn.
    "WAITAOF",
    "SCAN x",
    "SCAN 0 COUNT 0",
    "SCAN 0 MATCH",
    "FLUSHDB x",
    "EVAL return -1",
    "EVAL return 2 a",
    "EVAL return x",
)


@dataclass
class Unit:
    """What runs atomically: one command, a transaction or a script."""

    wire: list[Parts]
    # The commands whose replies are the elements of the last reply; None for a single command.
    inner: list[Parts] | None = None


def parts(*arguments: Argument) -> list[bytes]:
    return [to_bytes(argument) for argument in arguments]


class Generator:
    """Commands on a few fresh keys of every family."""

    def __init__(self, seed: str) -> None:
        self.random = random.Random(seed)
        plain: list[Argument] = [
            *(f"plain:{self.token(4)}" for _ in range(3)),
            *(f"json:{self.token(24)}" for _ in range(3)),
            f"session:user:{self.random.randrange(10**6)}",
            f"session:otp:{self.random.randrange(10**6)}",
            f"PHPREDIS_SESSION:{self.token(26)}.lock",
            b"\xff\x00 ~\r\n" + self.random.randbytes(4),
            self.token(400),
            "",
        ]
        self.plain = parts(*plain)
        self.never = parts(f"sess:{self.token(32)}", *(f"never:{self.token(8)}" for _ in range(2)))
        self.if_seen_absent = parts(f"PHPREDIS_SESSION:{self.token(26)}", f"seen:{self.token(8)}")
        self.keys = self.plain + self.never + self.if_seen_absent
        # Most commands go to a key of their own type, or nearly all of them would get WRONGTYPE.
        self.keys_by_type = {"*": self.keys, "s": self.if_seen_absent[:1], "h": [], "m": [], "z": []}
        for index, key in enumerate(self.random.sample(self.keys, len(self.keys))):
            self.keys_by_type["sshmz"[index % 5]].append(key)

    def token(self, length: int) -> str:
        return "".join(self.random.choices(string.ascii_lowercase + string.digits, k=length))

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def value(self) -> Argument:
        if self.chance(0.01):
            return self.random.randbytes(self.random.choice((70_000, 150_000)))
        binary = [self.random.randbytes(self.random.randrange(40))]
        values: list[Argument] = [*self.random.choice((INTEGERS, NOT_INTEGERS, JSON_VALUES, JSON_VALUES, binary))]
        return self.random.choice(values)

    def number(self, placeholder: str) -> Argument:
        if self.chance(0.05):
            return self.random.choice(NOT_INTEGERS)
        match placeholder:
            case "integer":
                return self.random.choice(INTEGERS)
            case "index":
                return self.random.choice((*range(-6, 7), 100, -100, 2**63 - 1, -(2**63)))
            case "score" | "bound":
                prefix = "(" if placeholder == "bound" and self.chance(0.3) else ""
                return prefix + self.random.choice(ODD_SCORES if self.chance(0.05) else SCORES)
            case "offset":
                return self.random.choice((0, 1, 5, 300, -1))
        if self.chance(0.12):
            return self.random.choice((0, -1, -(2**63), 1 if placeholder.startswith("at_") else 2**63 - 1))
        # Relative TTLs are far apart, so that GT and LT never depend on when a command ran.
        seconds = self.random.randrange(1, 200_000) * 1_000
        if placeholder.startswith("at_"):
            seconds = FAR_FUTURE_SECONDS + self.random.randrange(3)
        return seconds if placeholder.endswith("seconds") else seconds * 1_000 + self.random.choice((0, 1, 499, 500))

    def fill(self, word: str, key_type: str) -> Argument:
        match word:
            case "key":
                return self.random.choice(self.keys if self.chance(0.15) else self.keys_by_type[key_type])
            case "value":
                return self.value()
            case "suffix":
                return self.random.choice((b"", b"1", b"}", b"\x00\xff"))
            case "field":
                return self.random.choice(FIELDS[:2] if self.chance(0.6) else FIELDS)
            case _ if word.islower():
                return self.number(word)
            case _:
                return word.lower() if self.chance(0.2) else word

    def key_command(self) -> Parts:
        name = self.random.choice([*KEY_COMMANDS, *WRITES, *["SET", "GET"] * 6, "HSET", "SADD", *["ZADD"] * 6, "DEL"])
        key_type, *terms = KEY_COMMANDS[name].split()
        command: list[Argument] = [name.lower() if self.chance(0.2) else name]
        for term in terms:
            repeats = {"+": self.random.randint(1, 3), "?": int(self.chance(0.4))}.get(term[-1], 1)
            for _ in range(repeats):
                words = self.random.choice(term.rstrip("+?").split("|")).split(",")
                command += [self.fill(word, key_type) for word in words]
        if self.chance(0.02):
            command.pop()
        elif self.chance(0.03):
            command.append(self.random.choice(("NX", "XX", "EX", "KEEPTTL", "bogus")))
        return parts(*command)

    def block(self) -> list[Parts]:
        """The commands of a transaction or script, restricted to those whose replies show what a logout rule does."""
        commands: list[Parts] = []
        written: set[bytes] = set()
        touched: set[bytes] = set()
        for _ in range(self.random.randrange(7)):
            command = self.key_command()
            name = name_of(command)
            keys = keys_of(command)
            is_ambiguous_delete = name in ("DEL", "UNLINK") and len(keys) > 1 and not set(keys) <= set(self.plain)
            is_ambiguous_read = name in OBSERVERS and written.intersection(keys, self.if_seen_absent)
            # Unlike in Redis, this fails if a logout rule discards the earlier write. test_renames.py covers it.
            is_ambiguous_rename = name.startswith("RENAME") and touched.intersection(keys[:1]) - set(self.plain)
            if not is_ambiguous_delete and not is_ambiguous_read and not is_ambiguous_rename:
                touched.update(keys if name not in OBSERVERS or name in WRITES else ())
                commands.append(command)
                written.update(keys if name in WRITES else ())
        return commands

    def transaction(self) -> Unit:
        commands = self.block()
        if self.chance(0.2):
            extra = self.random.choice(([b"PING"], [b"WAITAOF"], [b"UNWATCH"], self.script()))
            commands.insert(self.random.randint(0, len(commands)), extra)
        misplaced = [self.random.choice(([b"MULTI"], [b"WATCH", b"k"]))] if self.chance(0.05) else []
        end = b"DISCARD" if self.chance(0.1) else b"EXEC"
        return Unit([[b"MULTI"], *commands, *misplaced, [end]], commands)

    def batch_script(self) -> Unit:
        commands = self.block()
        keys = [key for command in commands for key in keys_of(command) if self.chance(0.9)]
        arguments = [part for command in commands for part in parts(len(command), *command)]
        return Unit([parts("EVAL", BATCH_SCRIPT, len(keys), *keys, *arguments)], commands)

    def script(self) -> Parts:
        source = self.random.choice(SCRIPTS)
        digest = hashlib.sha1(source).hexdigest()
        call = parts("EVAL", source) if self.chance(0.6) else parts("EVALSHA", digest)
        return call + parts(2, *self.random.choices(self.plain, k=2), self.value())

    def unit(self) -> Unit:
        choices: dict[Callable[[], Unit], float] = {
            lambda: Unit([self.key_command()]): 75,
            self.transaction: 7,
            self.batch_script: 4,
            lambda: Unit([self.script()]): 3,
            # A discarded write would abort a transaction only at the control, so session keys are not watched.
            lambda: Unit([parts("WATCH", *self.random.sample(self.plain, 2))]): 3,
            lambda: Unit([self.random.choice(KEYLESS).encode().split()]): 6,
            lambda: Unit([parts("KEYS", self.random.choice(PATTERNS))]): 0.5,
            lambda: Unit([parts("SELECT", self.random.choice((0, 0, 0, 15)))]): 1,
            lambda: Unit([parts("HELLO", self.random.choice((2, 3)))]): 1,
        }
        return self.random.choices(list(choices), list(choices.values()))[0]()
