"""Compares two replies, ignoring only unspecified order, elapsed time and the server's identity."""

from __future__ import annotations

from tests.redis_contract.commands import Parts, name_of
from tests.redis_contract.generator import FAR_FUTURE_SECONDS, Unit
from tests.support.resp import Reply, Typed

# The servers run a command at different times. Generated TTLs are at least 1,000 seconds apart.
TOLERANCE_SECONDS = 200
UNITS_PER_SECOND = {"TTL": 1, "EXPIRETIME": 1, "PTTL": 1_000, "PEXPIRETIME": 1_000}


def normalized(name: str, reply: Reply) -> Reply:
    if isinstance(reply, Typed):
        return Typed(reply.kind, normalized(name, reply.value))
    if not isinstance(reply, list):
        return reply
    if name in ("HKEYS", "HVALS", "SMEMBERS", "KEYS"):
        return sorted(reply)
    if name == "TIME":
        return [part.isdigit() for part in reply]
    if name in ("HGETALL", "HELLO"):
        pairs = zip(reply[::2], reply[1::2], strict=True)
        return sorted(pair for pair in pairs if name == "HGETALL" or pair[0] not in (b"id", b"version"))
    return reply


def same_reply(command: Parts, actual: Reply, expected: Reply) -> bool:
    name = name_of(command)
    if name in UNITS_PER_SECOND and isinstance(actual, int) and isinstance(expected, int):
        units = UNITS_PER_SECOND[name]
        if actual > 0 and 0 < expected < FAR_FUTURE_SECONDS * units:
            return abs(actual - expected) <= TOLERANCE_SECONDS * units
    return bool(normalized(name, actual) == normalized(name, expected))


def difference(unit: Unit, actual: list[Reply], expected: list[Reply]) -> str | None:
    """Describes the first reply that differs."""
    rows = list(zip(unit.wire, actual, expected, strict=True))
    results = (actual[-1], expected[-1])
    if unit.inner and all(isinstance(result, list) and len(result) == len(unit.inner) for result in results):
        rows[-1:] = zip(unit.inner, *results, strict=True)
    for command, got, wanted in rows:
        if not same_reply(command, got, wanted):
            return f"{show(command)}\n    Sojourn: {got!r:.300}\n    Redis:   {wanted!r:.300}"
    return None


def show(command: Parts) -> str:
    return " ".join(repr(part[:48])[1:] + (f"[{len(part)} bytes]" if len(part) > 48 else "") for part in command)
