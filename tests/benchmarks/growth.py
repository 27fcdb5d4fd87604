"""Measures whether memory and request costs follow the live data.

Usage: python3 -m tests.benchmarks.growth BIN_DIR [nodes | days | logins | sets]...
"""

import json
import secrets
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from tests.benchmarks.usage import counter, cpu_us, wait_until_idle
from tests.stress.load import Load
from tests.support.cluster import Cluster
from tests.support.resp import Client, Command
from tests.support.shim import Shim

DAY_S = 24 * 3_600
# Memory is compared between these two numbers of users. The first fills the buffers of fixed size.
USER_COUNTS = (60_000, 240_000)
LOGINS_PER_DAY = 10_000
LOGOUTS_PER_DAY = LOGINS_PER_DAY // 20
SET_MEMBERS = 40_000
SHRINKING_S = 100
TURNS = 7
# The kernel counts CPU time in steps of 10 ms.
COMMANDS_PER_TURN = 1_500


def log_in(user: str = "") -> Command:
    session = {"cookie": {}, "passport": {"user": user or secrets.token_hex(8)}, "cart": "a" * 450}
    return ("SET", f"sess:{secrets.token_hex(16)}", json.dumps(session), "EX", DAY_S)


def send(client: Client, commands: Sequence[Command]) -> None:
    for start in range(0, len(commands), 500):
        replies = client.pipeline(commands[start : start + 500])
        assert all(reply == "OK" or isinstance(reply, int) for reply in replies), set(map(str, replies))


def pids(cluster: Cluster) -> list[int]:
    return [node.process.pid for node in cluster.nodes]


def memory_per_node(cluster: Cluster) -> float:
    # Twelve idle nodes together exceed the threshold.
    wait_until_idle(cluster.nodes, pids(cluster)[:1])
    # The allocator returns unused pages after a second.
    time.sleep(2)
    return counter(pids(cluster), "status", "RssAnon") * 1_024 / len(cluster.nodes)


def compare_node_counts(binaries: Path, directory: Path) -> None:
    bytes_per_user = []
    for node_count in (3, 12):
        with Cluster(binaries, directory / str(node_count), eu=node_count) as cluster:
            cluster.start("replication.release_after_ms = 1000")
            load = Load(cluster, value_bytes=450)
            users = 0
            samples = []
            for goal in USER_COUNTS:
                while users < goal:
                    users += load.run(3, workers=240, mix={"login": 1}).outcomes["login ok"]
                samples.append((users, memory_per_node(cluster)))
            bytes_per_user.append(statistics.linear_regression(*zip(*samples, strict=True)).slope)
    three, twelve = bytes_per_user
    print(f"Memory per node and user: {three:.0f} bytes on 3 nodes, {twelve:.0f} on 12, ratio {twelve / three:.2f}")


def compare_days(binaries: Path, directory: Path) -> None:
    """One node needs no proof that its peers are in sync, which would take two minutes for each day."""
    shim = Shim(directory / "faults")
    with Cluster(binaries, directory, eu=1) as cluster:
        (node,) = cluster.nodes
        node.launcher = shim.launcher
        cluster.start("engine.sweep_interval_ms = 1000\nengine.checkpoint_interval_ms = 1000")
        with node.connect() as client:
            # Overwrites fill the buffers of fixed size, and add no records.
            send(client, [log_in() for _ in range(100)] * 1_000)
        fixed = memory_per_node(cluster)
        memory = {}
        for day in range(1, 91):
            shim.set_clock_offset(day * (DAY_S + 600))
            # The node notices the new day within two seconds, and then scans its partitions.
            time.sleep(6)
            logins = [log_in() for _ in range(LOGINS_PER_DAY)]
            with node.connect() as client:
                send(client, logins + [("DEL", login[1]) for login in logins[:LOGOUTS_PER_DAY]])
            if day % 10 == 0:
                memory[day] = memory_per_node(cluster) - fixed
                print(
                    f"day {day}: {node.metric('sojourn_records ')} records, {memory[day] / 2**20:.1f} MiB", flush=True
                )
    print(f"Memory without the fixed {fixed / 2**20:.0f} MiB, day 90 / day 10: {memory[90] / memory[10]:.2f}")


def compare_commands(name: str, cluster: Cluster, builders: Sequence[Callable[[], list[Command]]]) -> None:
    """Sends the commands of the worn and of the new case one at a time, in turns."""

    def measure(client: Client, build: Callable[[], list[Command]]) -> tuple[float, float]:
        commands = [command for _ in range(COMMANDS_PER_TURN) for command in build()]
        started_s = time.monotonic()
        started_us = cpu_us(pids(cluster))
        for command in commands:
            client(*command)
        elapsed_us = (time.monotonic() - started_s) * 1e6
        return elapsed_us / len(commands), (cpu_us(pids(cluster)) - started_us) / len(commands)

    wait_until_idle(cluster.nodes, pids(cluster))
    with cluster.nodes[0].connect() as client:
        turns = [[measure(client, build) for build in builders] for _ in range(TURNS)]
    for index, unit in enumerate(["latency", "CPU"]):
        worn, new = (statistics.mean(turn[case][index] for turn in turns) for case in (0, 1))
        print(f"{name}, {unit}: {worn:.0f} / {new:.0f} µs, ratio {worn / new:.2f}", flush=True)


def compare_logins(binaries: Path, directory: Path) -> None:
    def log_in_and_out(user: str) -> list[Command]:
        login = log_in(user)
        return [login, ("DEL", login[1])]

    with Cluster(binaries, directory, eu=3) as cluster, cluster.start().nodes[0].connect() as client:
        send(client, [log_in("kiosk") for _ in range(50_000)] + [log_in("ada") for _ in range(10)])
        builders = [partial(log_in_and_out, user) for user in ("kiosk", "ada")]
        compare_commands("Login and logout with 50,000 / 10 sessions", cluster, builders)


def compare_sets(binaries: Path, directory: Path) -> None:
    def add_and_remove(key: str) -> list[Command]:
        member = secrets.token_hex(16)
        return [("ZADD", key, 1, member), ("ZREM", key, member)]

    def read_range(key: str) -> list[Command]:
        return [("ZRANGEBYSCORE", key, 0, 1)]

    def shrink(key: str) -> None:
        """Any command that reads the empty shards starts the cleanup, which waits 20 seconds for each level."""
        for _ in range(SHRINKING_S // 5):
            client("ZCARD", key)
            time.sleep(5)

    with Cluster(binaries, directory, eu=3) as cluster, cluster.start().nodes[0].connect() as client:
        for remaining in (0, 10):
            worn, new = (f"{name}-{remaining}" for name in ("worn", "new"))
            members = [secrets.token_hex(16) for _ in range(SET_MEMBERS)]
            send(client, [("ZADD", worn, 2, member) for member in members])
            send(client, [("ZADD", new, 2, member) for member in members[:remaining]])
            send(client, [("ZREM", worn, member) for member in members[: SET_MEMBERS - remaining]])
            shrink(worn)
            print(f"With {remaining} members left:")
            for name, build in (("ZADD and ZREM", add_and_remove), ("ZRANGEBYSCORE", read_range)):
                compare_commands(f"{name}, emptied / new", cluster, [partial(build, key) for key in (worn, new)])


BENCHMARKS = {"nodes": compare_node_counts, "days": compare_days, "logins": compare_logins, "sets": compare_sets}

if __name__ == "__main__":
    for selected in sys.argv[2:] or BENCHMARKS:
        with tempfile.TemporaryDirectory() as scratch:
            BENCHMARKS[selected](Path(sys.argv[1]).resolve(), Path(scratch))
