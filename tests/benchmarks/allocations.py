"""Counts the heap allocations per request, for the loads of `command_cost` and `http_cost`.

Usage: python3 -m tests.benchmarks.allocations BIN_DIR

Needs root, Valkey 9, `wrk` and `perf`.
"""

import sys
import tempfile
from pathlib import Path

from tests.benchmarks import http_cost
from tests.benchmarks.command_cost import KEY_COUNT, LOADS, Deployment, send
from tests.benchmarks.usage import count_perf_events, counter, wait_until_idle
from tests.benchmarks.valkey import SET, write_each_key
from tests.support.cluster import Cluster
from tests.support.processes import run

FUNCTIONS = ["malloc", "calloc", "realloc", "mallocx", "rallocx"]
EVENTS = "sojourn:*"
COMMAND_COUNT = 48_000


def count_for_redis(cluster: Cluster) -> None:
    nodes = cluster.start().nodes
    region = Deployment([node.process.pid for node in nodes], [node.redis_port for node in nodes], nodes)
    write_each_key(region.ports[0], KEY_COUNT, SET)
    for load in (load for load in LOADS if load.connections > 1):
        wait_until_idle(nodes, region.pids)
        with count_perf_events(region.pids, EVENTS) as counts:
            send(region, load._replace(requests=COMMAND_COUNT))
        print(f"| {load.command[0]}, pipeline of {load.depth} | {sum(counts) / COMMAND_COUNT:.1f} |", flush=True)
    print(f"Resident code per node: {counter(region.pids, 'status', 'RssFile') // len(nodes) >> 10} MiB")


def count_for_http(cluster: Cluster) -> None:
    (node,) = cluster.start(http_cost.CONFIG).nodes
    session_ids = [http_cost.create_session(cluster, user) for user in range(http_cost.SESSION_COUNT)]
    for case in http_cost.CASES:
        script = http_cost.write_script(cluster, session_ids, case)
        with count_perf_events([node.process.pid], EVENTS) as counts:
            request_count = http_cost.send_requests(cluster, script, case)
        print(f"| {case} | {sum(counts) / request_count:.1f} |", flush=True)


def main(binaries: Path) -> None:
    run("perf", "probe", "-x", binaries / "sojournd", *(f"--add=sojourn:{name}=_rjem_{name}" for name in FUNCTIONS))
    try:
        for count, size in ((count_for_redis, 3), (count_for_http, 1)):
            with tempfile.TemporaryDirectory() as directory, Cluster(binaries, Path(directory), eu=size) as cluster:
                count(cluster)
    finally:
        run("perf", "probe", "--del", EVENTS)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
