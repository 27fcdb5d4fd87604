"""Measures the CPU time of each kind of request, under the conditions of `scaling`. `sojourn size` uses the results.

Usage: python3 -m tests.benchmarks.request_costs BIN_DIR
"""

import sys
import tempfile
from contextlib import ExitStack, redirect_stdout
from pathlib import Path

from tests.benchmarks.scaling import list_clients, measure, start_loads

OPERATIONS = ["read", "refresh", "update", "login", "logout"]
# Half of them are reserved for logouts. A client that runs out of those stops sending requests.
USERS = 16_000
REPLICAS = 3
LARGE_REGION_NODES = 9


def main(binaries: Path, directory: Path) -> None:
    clients = list_clients(binaries, directory)
    rows = []
    with redirect_stdout(sys.stderr), ExitStack() as stack:
        small = start_loads(stack, binaries, directory, REPLICAS, clients, USERS)
        large = start_loads(stack, binaries, directory, LARGE_REGION_NODES, clients)
        for name, client in clients.items():
            mixed, spread = (it.cpu_us_per_request for it in measure([small[name], large[name]], client, seconds=30))
            alone = {it: measure([small[name]], client._replace(mix={it: 1}), seconds=6) for it in client.mix}
            costs = {it: result.cpu_us_per_request for it, (result,) in alone.items()}
            unmixed = sum(costs[it] * weight for it, weight in client.mix.items()) / sum(client.mix.values())
            costs["mixing"] = mixed - unmixed
            costs["spreading"] = (spread - mixed) / (1 - REPLICAS / LARGE_REGION_NODES)
            rows.append((name, costs))
    columns = [*OPERATIONS, "mixing", "spreading"]
    print("", "Client", *columns, "", sep=" | ")
    for name, costs in rows:
        print("", name, *(f"{max(costs[it], 0):.0f} µs" if it in costs else "" for it in columns), "", sep=" | ")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(sys.argv[1]).resolve(), Path(scratch))
