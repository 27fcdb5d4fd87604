"""Measures a region's throughput with 3, 6 and 12 nodes that have equal CPU quotas, and checks `sojourn size` against it.

Usage: python3 -m tests.benchmarks.scaling BIN_DIR [PICTURE.svg]

Needs root, and `sojourn-site-load` in BIN_DIR. The quotas are small, so that all nodes and their clients fit on two
cores. The nodes' clocks are slowed down to match, or heartbeats would use half of a quota. Throughput is the number of
requests per second of those clocks.
"""

import json
import os
import shutil
import sys
import tempfile
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, redirect_stdout
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.benchmarks.slow_clock import SlowClock
from tests.benchmarks.usage import cpu_us, wait_until_idle
from tests.stress.limits import cpu_quota
from tests.stress.load import Load
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.node_package import install_package
from tests.support.processes import run

NODE_COUNTS = (3, 6, 12)
SLOWDOWN = 32
# On a virtual machine, waking a process on another core can cost more than a request, so all nodes share one.
NODE_CORE, CLIENT_CORE = sorted(os.sched_getaffinity(0))[:2]
# A node runs for this long at a time. In shorter periods, it would mostly refill the CPU's caches.
RUN_US = 4_000
LOGIN_WORKERS = 384
USERS = 8_000
SECONDS = 36
NATIVE_MIX = {"read": 78, "update": 16, "login": 4, "logout": 2}
REDIS_MIX = {"read": 50, "refresh": 38, "update": 8, "login": 3, "logout": 1}
# A node on a machine with one core has one worker thread. Former replicas must not keep their partitions.
LAUNCHER = ["env", "TOKIO_WORKER_THREADS=1"]
# A measurement must include checkpoints.
CONFIG = "replication.release_after_ms = 1000\nengine.checkpoint_interval_ms = 500"


class Client(NamedTuple):
    protocol: str
    mix: Mapping[str, int]
    command: Sequence[object] = ()
    # Whether its timers affect its batches, so that it needs the nodes' clock.
    uses_timers: bool = False
    # With fewer, round trips would limit the throughput before the CPU does.
    workers_per_node: int = 384


class Result(NamedTuple):
    requests_per_s: float
    # The CPU time of all nodes.
    cpu_us_per_request: float


def list_clients(binaries: Path, directory: Path) -> dict[str, Client]:
    application = directory / "application"
    application.mkdir()
    script = shutil.copy(Path(__file__).with_name("site_load.mjs"), install_package(application))
    return {
        # More workers open more connections, which lowers the throughput of every region.
        "Node.js package": Client("http", NATIVE_MIX, ["node", script], uses_timers=True, workers_per_node=128),
        "Rust client": Client("grpc", NATIVE_MIX, [binaries / "sojourn-site-load"]),
        "Redis clients": Client("redis", REDIS_MIX),
    }


def pin(pid: int, core: int) -> None:
    run("taskset", "--all-tasks", "--pid", "--cpu-list", core, pid)


def start_loads(
    stack: ExitStack,
    binaries: Path,
    directory: Path,
    node_count: int,
    clients: Mapping[str, Client],
    users: int = USERS,
) -> dict[str, Load]:
    """Starts a region in which each node behaves like a machine with one core, and logs in each client's users."""
    clock = SlowClock(directory / f"{node_count}.clock")
    cluster = stack.enter_context(Cluster(binaries, directory / str(node_count), eu=node_count))
    for node in cluster.nodes:
        node.launcher = [*clock.launcher, *LAUNCHER]
    cluster.start(CONFIG)
    loads = {
        name: Load(cluster, it.protocol, command=[*clock.launcher, *it.command] if it.uses_timers else it.command)
        for name, it in clients.items()
    }
    for load in loads.values():
        load.log_in(users, workers=LOGIN_WORKERS)
        pin(load.process.pid, CLIENT_CORE)
    # What the logins leave to do would weigh most on the smallest region. Twelve idle nodes together exceed the threshold.
    wait_until_idle(cluster.nodes, [cluster.nodes[0].process.pid])
    clock.slow_down(SLOWDOWN)
    for node in cluster.nodes:
        pin(node.process.pid, NODE_CORE)
        stack.enter_context(cpu_quota(node.process.pid, 1 / SLOWDOWN, RUN_US * SLOWDOWN))
    return loads


def measure(loads: Sequence[Load], client: Client, seconds: int = SECONDS) -> list[Result]:
    """The regions run at the same time. A large one would otherwise run on a busier machine, whose cores are slower."""

    def measure_region(load: Load) -> Result:
        pids = [node.process.pid for node in load.cluster.nodes]
        run_load = partial(load.run, workers=client.workers_per_node * len(pids), mix=client.mix, timeout_s=SLOWDOWN)
        # The first phase opens the connections.
        run_load(seconds // 3)
        before = cpu_us(pids)
        result = run_load(seconds)
        served = result.outcomes.total() - sum(result.failures().values())
        return Result(result.goodput * SLOWDOWN, (cpu_us(pids) - before) / served)

    with ThreadPoolExecutor(len(loads)) as threads:
        return list(threads.map(measure_region, loads))


def predict_cpu_us(binaries: Path, client: Client, node_count: int) -> float:
    """A million requests per second take as many cores as one request takes microseconds."""
    rate = {name: weight * 1_000_000 // sum(client.mix.values()) for name, weight in client.mix.items()}
    options = ["--sessions", USERS, "--regions", 1, "--nodes", node_count, "--cores", 1, "--protocol", client.protocol]
    options += ["--reads", rate["read"], "--writes", rate["update"], "--refreshes", rate.get("refresh", 0)]
    options += ["--logins", rate["login"], "--logouts", rate["logout"]]
    estimate = json.loads(run(binaries / "sojourn", "size", *options, "--json"))
    return float(estimate["cpu_if_one_is_lost"] * (node_count - 1))


def main(binaries: Path, directory: Path, picture: str | None) -> None:
    clients = list_clients(binaries, directory)
    # The load generator's progress is not part of the result.
    with redirect_stdout(sys.stderr), ExitStack() as stack:
        regions = [start_loads(stack, binaries, directory, count, clients) for count in NODE_COUNTS]
        results = {name: measure([loads[name] for loads in regions], it) for name, it in clients.items()}
    print("| Client | 3 nodes | 6 nodes | 12 nodes | 6 / 3 | 12 / 6 |")
    curves = {
        name: list(zip(NODE_COUNTS, (it.requests_per_s for it in results[name]), strict=True)) for name in clients
    }
    for name, ((_, three), (_, six), (_, twelve)) in curves.items():
        print(f"| {name} | {three:,.0f} | {six:,.0f} | {twelve:,.0f} | {six / three:.2f} | {twelve / six:.2f} |")
    print("\n| CPU per request, measured / estimated | 3 nodes | 6 nodes | 12 nodes |")
    for name, client in clients.items():
        estimates = (predict_cpu_us(binaries, client, count) for count in NODE_COUNTS)
        cells = (f"{it.cpu_us_per_request:.0f} / {us:.0f} µs" for it, us in zip(results[name], estimates, strict=True))
        print("", name, *cells, "", sep=" | ")
    if picture:
        run(tools.venv("matplotlib==3.10.1"), Path(__file__).with_name("plot_scaling.py"), json.dumps(curves), picture)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(sys.argv[1]).resolve(), Path(scratch), next(iter(sys.argv[2:]), None))
