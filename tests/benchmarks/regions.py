"""Measures the session latency of a web request in three regions, against Valkey with its primary in the first.

Usage: python3 -m tests.benchmarks.regions BIN_DIR

Needs Valkey 9. A request reads a session, and then refreshes or saves it, as `connect-redis` does.
"""

import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, nullcontext
from pathlib import Path

from tests.benchmarks.valkey import SET, TTL_S, VALUE, key_name, start_primary_and_replicas, write_each_key
from tests.support.cluster import Cluster
from tests.support.resp import Client
from tests.support.wan import Wan

REGIONS = ["eu", "us", "ap"]
SESSIONS_PER_REGION = 1_000
DURATION_S = 20
PAUSE_S = 0.01
TIMEOUT_S = 1
REQUESTS_PER_SAVE = 4


def start_sojourn(cluster: Cluster, first_region_wan: Wan) -> None:
    other_wan = cluster.enter_context(closing(Wan()))
    cluster.configure()
    for node in cluster.nodes:
        with node.config.open("a") as config:
            for peer in (peer for peer in cluster.nodes if peer.region != node.region):
                wan = first_region_wan if REGIONS[0] in (node.region, peer.region) else other_wan
                print(f'node.routes.{peer.region}.{peer.name} = "127.0.0.1:{wan.route(peer.grpc_port)}"', file=config)
        node.start(cluster.binaries)
    cluster.settle(timeout=300)


def serve_request(reader: Client, writer: Client, number: int) -> bool:
    key = key_name(number)
    write = ("EXPIRE", key, TTL_S) if number % REQUESTS_PER_SAVE else ("SET", key, VALUE, "EX", TTL_S)
    return reader("GET", key) == VALUE.encode() and writer(*write) in (1, "OK")


def measure(region_index: int, read_port: int, write_port: int) -> str:
    latencies_ms: list[float] = []
    failure_count = 0
    end = time.monotonic() + DURATION_S
    while time.monotonic() < end:
        try:
            with Client(read_port, TIMEOUT_S) as reader, Client(write_port, TIMEOUT_S) as writer:
                while (start := time.monotonic()) < end:
                    number = region_index * SESSIONS_PER_REGION + len(latencies_ms) % SESSIONS_PER_REGION
                    if serve_request(reader, writer, number):
                        latencies_ms.append((time.monotonic() - start) * 1_000)
                    else:
                        failure_count += 1
                    time.sleep(PAUSE_S)
        except OSError:
            failure_count += 1
    summary = f"{failure_count} of {failure_count + len(latencies_ms)} failed"
    if len(latencies_ms) < 2:
        return summary
    percentiles = statistics.quantiles(latencies_ms, n=100, method="inclusive")
    return f"p50 {percentiles[49]:.2f} ms, p99 {percentiles[98]:.1f} ms, {summary}"


def main(binaries: Path) -> None:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        wan = stack.enter_context(closing(Wan()))
        cluster = stack.enter_context(Cluster(binaries, directory, **dict.fromkeys(REGIONS, 3)))
        start_sojourn(cluster, wan)
        nodes = [cluster.node_in(region).redis_port for region in REGIONS]
        servers = [server.port for server in start_primary_and_replicas(stack, wan.route)]
        primary = [servers[0], wan.route(servers[0]), wan.route(servers[0])]
        for port in (nodes[0], servers[0]):
            write_each_key(port, len(REGIONS) * SESSIONS_PER_REGION, SET)
        cases = {"Sojourn": (nodes, nodes), "Valkey": (primary, primary), "Valkey, local reads": (servers, primary)}
        for is_partitioned in (False, True):
            cluster.settle()
            print(f"{REGIONS[0]} partitioned" if is_partitioned else "Healthy", *REGIONS, sep=" | ")
            with wan.partitioned() if is_partitioned else nullcontext(), ThreadPoolExecutor() as pool:
                for name, ports in cases.items():
                    print(name, *pool.map(measure, range(len(REGIONS)), *ports), sep=" | ", flush=True)
                assert cluster.nodes[0].metric("sojourn_peer_connected") == (2 if is_partitioned else 8)
        cluster.settle()


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
