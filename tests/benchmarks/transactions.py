"""Compares what scripts, transactions and logouts cost a three-node region in two builds.

Usage: python3 -m tests.benchmarks.transactions BIN_DIR OLD_BIN_DIR [COUNT]

Needs `redis-benchmark`. All clients connect to one node, which owns a third of the keys. COUNT selects the
first measurements.
"""

import json
import secrets
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from tests.benchmarks.usage import cpu_us
from tests.support.cluster import Cluster
from tests.support.processes import run
from tests.support.resp import Command

ROUNDS = 5
BURSTS = 10
CONNECTIONS = 48
SESSION = "sess:aaaaaaaaaaaaaaaaaaaa__rand_int__"
RATE_LIMIT = "local hits = redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], 60000) return hits"
LIMITS = [f"limit:{index}" for index in range(200)]


def region_cpu_us(cluster: Cluster) -> float:
    return cpu_us(node.process.pid for node in cluster.nodes)


def send_commands(count: int, command: Command, cluster: Cluster) -> None:
    run("redis-benchmark", "-p", cluster.nodes[0].redis_port, "-c", CONNECTIONS, "-n", count, "-r", 5_000, *command)


def logout_cpu_us(cluster: Cluster) -> float:
    rounds = [[secrets.token_hex(16) for _ in range(CONNECTIONS)] for _ in range(50)]
    with ExitStack() as stack:
        clients = [stack.enter_context(cluster.nodes[0].connect()) for _ in range(CONNECTIONS)]
        for users in rounds:
            logins = [("SET", f"sess:{user}", json.dumps({"passport": {"user": user}}), "EX", 3_600) for user in users]
            assert set(clients[0].pipeline(logins)) == {"OK"}
        before = region_cpu_us(cluster)
        for users in rounds:
            for client, user in zip(clients, users, strict=True):
                client.send([("DEL", f"sess:{user}")])
            assert all(client.read() == 1 for client in clients)
        return (region_cpu_us(cluster) - before) / len(rounds) / CONNECTIONS


def read_latency_ms(ahead: list[Command], cluster: Cluster) -> float:
    with cluster.nodes[0].connect() as client:
        started = time.monotonic()
        client.pipeline([*ahead, ("GET", SESSION)])
        return (time.monotonic() - started) * 1_000


def compare_in_bursts(count: int, command: Command, clusters: list[Cluster]) -> list[float]:
    """Simultaneous bursts expose both builds to the same machine noise. The pauses count, because checkpoints run then."""
    before = [region_cpu_us(cluster) for cluster in clusters]
    with ThreadPoolExecutor() as threads:
        for turn in range(BURSTS):
            list(threads.map(partial(send_commands, count, command), clusters[:: 1 if turn % 2 else -1]))
    return [(region_cpu_us(it) - start) / count / BURSTS for it, start in zip(clusters, before, strict=True)]


def compare_in_turn(measure: Callable[[Cluster], float], clusters: list[Cluster]) -> list[float]:
    return [measure(cluster) for cluster in clusters]


MEASUREMENTS: dict[str, Callable[[list[Cluster]], list[float]]] = {
    "`SET`, µs of CPU": partial(compare_in_bursts, 5_000, ("SET", SESSION, "x" * 512, "EX", 3_600)),
    "`GET`, µs of CPU": partial(compare_in_bursts, 20_000, ("GET", SESSION)),
    "`EXPIRE`, µs of CPU": partial(compare_in_bursts, 10_000, ("EXPIRE", SESSION, 3_600)),
    "Rate limiter's script, µs of CPU": partial(compare_in_bursts, 500, ("EVAL", RATE_LIMIT, 1, "limit:__rand_int__")),
    "`MSET` of two keys, µs of CPU": partial(
        compare_in_bursts, 300, ("MSET", "a:__rand_int__", 1, "b:__rand_int__", 1)
    ),
    "Logout of a user's session, µs of CPU": partial(compare_in_turn, logout_cpu_us),
    "Read behind 200 scripts, ms": partial(
        compare_in_turn, partial(read_latency_ms, [("EVAL", RATE_LIMIT, 1, key) for key in LIMITS])
    ),
    "Read behind 200 `INCR` and `PEXPIRE` pairs, ms": partial(
        compare_in_turn,
        partial(read_latency_ms, [it for key in LIMITS for it in (("INCR", key), ("PEXPIRE", key, 60_000))]),
    ),
}


def main(builds: list[Path], count: int) -> None:
    with ExitStack() as stack:
        directories = [Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in builds]
        clusters = [stack.enter_context(Cluster(*it, eu=3)).start() for it in zip(builds, directories, strict=True)]
        print("Medians of the rounds: new, old, and their ratio with its range")
        for name, compare in list(MEASUREMENTS.items())[:count]:
            # The first round only warms up.
            rounds = [compare(clusters) for _ in range(ROUNDS + 1)][1:]
            ratios = [new / old for new, old in rounds]
            cells = [f"{statistics.median(it):,.0f}" for it in zip(*rounds, strict=True)]
            ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            print("", name, *cells, ratio, "", sep=" | ", flush=True)


if __name__ == "__main__":
    main([Path(argument).resolve() for argument in sys.argv[1:3]], int(next(iter(sys.argv[3:]), len(MEASUREMENTS))))
