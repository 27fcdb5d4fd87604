"""Measures one node's disk usage, restarts and uncached reads, and checks its sessions after every kill.

Usage: python3 -m tests.benchmarks.storage SESSIONS BIN_DIR [OLD_BIN_DIR]

Needs Valkey 9. With an old release, it also measures that release, and the migration of its data.
"""

import csv
import random
import sys
import tempfile
import time
from pathlib import Path

from tests.benchmarks.usage import counter, cpu_us
from tests.benchmarks.valkey import GET, SET, VALUE, key_name, run_load, write_each_key
from tests.storage.sessions import Sessions
from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.polling import wait_until

# The memory budget holds less than a quarter of the sessions.
BUDGET_BYTES_PER_SESSION = 256
WRITES_PER_TURN = 400_000
READ_COUNT = 20_000
TURNS = 3


def report(name: str, value: float) -> None:
    print(f"  {name}: {value:.1f}", flush=True)


def time_start(node: Node, binaries: Path) -> float:
    start = time.monotonic()
    node.start(binaries)
    wait_until("the node is ready", node.is_ready, timeout=3_600, ignore=(OSError,))
    return time.monotonic() - start


def database_bytes(node: Node) -> int:
    return sum(path.stat().st_blocks * 512 for path in node.directory.glob("data/*/**/*") if path.parent.name != "log")


def check_sessions(node: Node, count: int, sessions: Sessions) -> None:
    assert sessions.check(node)
    assert node.metric("sojourn_records ") >= count + len(sessions.possible_values)
    with node.connect() as client:
        for _ in range(100):
            assert set(client.pipeline([("GET", key_name(random.randrange(count))) for _ in range(200)])) == {
                VALUE.encode()
            }


def measure_uncached_reads(node: Node, count: int) -> None:
    pids = [node.process.pid]
    before = cpu_us(pids)
    (result,) = csv.DictReader(run_load([node.redis_port], 1, READ_COUNT, "-r", count, *GET)[0].splitlines())
    report("Uncached read, p50 in µs", float(result["p50_latency_ms"]) * 1_000)
    report("Uncached read, CPU in µs", (cpu_us(pids) - before) / READ_COUNT)


def measure(node: Node, count: int, sessions: Sessions) -> None:
    write_each_key(node.redis_port, count, SET)
    report("Peak memory during the load, MiB", counter([node.process.pid], "status", "VmHWM") / 1_024)
    for _ in range(TURNS):
        before = cpu_us([node.process.pid])
        run_load([node.redis_port], 3, WRITES_PER_TURN, "-P", 100, "-r", count, *SET)
        report("SET, CPU in µs", (cpu_us([node.process.pid]) - before) / WRITES_PER_TURN)
        sessions.write(node, range(5_000))
        node.kill()
        report("Database, bytes per session", database_bytes(node) / count)
        report("Restart after a kill, s", time_start(node, node.binaries))
        check_sessions(node, count, sessions)
    # Format 8 needs longer than `Node.stop` waits.
    node.process.terminate()
    node.process.wait()
    report("Restart after a stop, s", time_start(node, node.binaries))
    measure_uncached_reads(node, count)


def main(count: int, builds: list[Path]) -> None:
    for binaries in builds:
        print(binaries, flush=True)
        with tempfile.TemporaryDirectory() as directory, Cluster(binaries, Path(directory), eu=1) as cluster:
            (node,) = cluster.start(f"engine.cache_bytes_max = {count * BUDGET_BYTES_PER_SESSION}").nodes
            sessions = Sessions()
            measure(node, count, sessions)
            if binaries != builds[0]:
                node.kill()
                report("Migration, s", time_start(node, builds[0]))
                check_sessions(node, count, sessions)


if __name__ == "__main__":
    main(int(sys.argv[1]), [Path(directory).resolve() for directory in sys.argv[2:]])
