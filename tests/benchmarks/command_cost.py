"""Counts what one Redis command costs a three-node region, and a Valkey primary with two replicas.

Usage: python3 -m tests.benchmarks.command_cost BIN_DIR

Needs `ss`, and `perf` with access to tracepoints.
"""

import json
import re
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from tests.benchmarks.usage import count_perf_events, counter, cpu_us, wait_until_idle
from tests.benchmarks.valkey import EXPIRE, GET, KEY, SET, TTL_S, run_load, start_primary_and_replicas, write_each_key
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.processes import run

KEY_COUNT = 100_000
CHANGED_KEY_COUNT = 10_000
# This placeholder has the same value throughout a command, so each key keeps its user.
USER_KEY = "sess:abcdefghij0123456789__rand_1st__"
USER_SESSION = json.dumps({"cookie": {}, "passport": {"user": "__rand_1st__"}, "cart": "a" * 450})
USER_SET = ["SET", USER_KEY, USER_SESSION, "EX", TTL_S]


class Load(NamedTuple):
    name: str
    command: list[str]
    connections: int
    depth: int
    requests: int


class Deployment(NamedTuple):
    pids: list[int]
    ports: list[int]
    nodes: list[Node]


LOADS = [
    Load("`SET`", SET, 1, 1, 15_000),
    Load("`SET`", SET, 48, 1, 150_000),
    Load("Pipelined `SET`", SET, 48, 16, 384_000),
    Load("`EXPIRE`", EXPIRE, 48, 1, 300_000),
    # A new deadline in 2096 has the same effect as a refresh of a key that was last used minutes ago.
    Load("Refresh that is not lazy", ["PEXPIREAT", KEY, "4__rand_int__"], 48, 1, 150_000),
    Load("`GET`", GET, 48, 1, 300_000),
    Load("`SET` with a user", USER_SET, 48, 1, 150_000),
    Load("`GET` with a user", ["GET", USER_KEY], 48, 1, 300_000),
]


def send(deployment: Deployment, load: Load) -> None:
    run_load(deployment.ports, load.connections, load.requests, "-P", load.depth, "-r", KEY_COUNT, *load.command)


def measure_cpu_us(deployment: Deployment, load: Load) -> float:
    wait_until_idle(deployment.nodes, deployment.pids)
    before = cpu_us(deployment.pids)
    send(deployment, load)
    wait_until_idle(deployment.nodes, deployment.pids)
    return (cpu_us(deployment.pids) - before) / load.requests


def peer_packet_count(deployment: Deployment) -> int:
    """Between two loads, the only open connections are those to peers."""
    ports = [node.grpc_port for node in deployment.nodes] or deployment.ports
    condition = " or ".join(f"{side} = :{port}" for port in ports for side in ("sport", "dport"))
    return sum(map(int, re.findall(r"data_segs_out:(\d+)", run("ss", "-ti", "state", "established", condition))))


def count_events(deployment: Deployment, load: Load) -> list[float]:
    """This is a separate run, because counting takes CPU time."""
    load = load._replace(requests=load.requests // 5)
    packets = peer_packet_count(deployment)
    with count_perf_events(deployment.pids, "raw_syscalls:sys_enter,context-switches") as counts:
        send(deployment, load)
    return [count / load.requests for count in (peer_packet_count(deployment) - packets, *counts)]


def print_disk_bytes(sojourn: Deployment, command: list[str]) -> None:
    def log_bytes() -> int:
        return sum(path.stat().st_size for node in sojourn.nodes for path in node.directory.glob("data/log/*"))

    wait_until_idle(sojourn.nodes, sojourn.pids)
    logged = log_bytes()
    write_each_key(sojourn.ports[0], CHANGED_KEY_COUNT, command)
    before = {name: counter(sojourn.pids, "io", name) for name in ("wchar", "rchar")}
    wait_until_idle(sojourn.nodes, sojourn.pids)
    totals = [log_bytes() - logged, *(counter(sojourn.pids, "io", name) - total for name, total in before.items())]
    print("", command[0], *(total // CHANGED_KEY_COUNT for total in totals), "", sep=" | ", flush=True)


def main(binaries: Path) -> None:
    tools.conda("valkey-server=9.1.0")
    with (
        tempfile.TemporaryDirectory() as directory,
        Cluster(binaries, Path(directory), eu=3) as cluster,
        ExitStack() as stack,
    ):
        nodes = cluster.start().nodes
        servers = start_primary_and_replicas(stack)
        sojourn = Deployment([node.process.pid for node in nodes], [node.redis_port for node in nodes], nodes)
        valkey = Deployment([server.process.pid for server in servers], [servers[0].port], [])
        for deployment in (sojourn, valkey):
            write_each_key(deployment.ports[0], KEY_COUNT, SET)
            write_each_key(deployment.ports[0], KEY_COUNT, USER_SET)
        print("Bytes per command: log, checkpoint written, checkpoint read")
        for command in (SET, EXPIRE):
            print_disk_bytes(sojourn, command)
        print("Sojourn / Valkey: CPU in µs, its ratio, packets to peers, system calls, context switches")
        for load in LOADS:
            counts = zip(count_events(sojourn, load), count_events(valkey, load), strict=True)
            peer_us = measure_cpu_us(valkey, load)
            own_us = measure_cpu_us(sojourn, load)
            cells = [f"{own_us:.0f} / {peer_us:.0f}", f"{own_us / peer_us:.1f}"]
            cells += [f"{own:.2f} / {peer:.2f}" for own, peer in counts]
            print("", f"{load.name}, {load.connections}", *cells, "", sep=" | ", flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
