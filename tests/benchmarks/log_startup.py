"""Measures what the replication log's size costs at startup: python -m tests.benchmarks.log_startup BINARIES MIB..."""

import sys
import tempfile
import time
from pathlib import Path

from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.processes import run


def main(binaries: Path, sizes_mib: list[int]) -> None:
    tools.apt("redis-tools")
    with tempfile.TemporaryDirectory() as directory, Cluster(binaries, Path(directory), eu=1) as cluster:
        (node,) = cluster.start("engine.log_disk_bytes_max = '64GiB'").nodes
        writes = ["-P", 100, "-c", 2, "-n", 20_000, "-r", 1_000, "SET", "key:__rand_int__", "x" * 512]
        for size_mib in sizes_mib:
            while node.metric("sojourn_log_bytes") < size_mib << 20:
                run("redis-benchmark", "-p", node.redis_port, *writes)
            node.stop()
            started = time.monotonic()
            node.restart()
            seconds = time.monotonic() - started
            process = Path(f"/proc/{node.process.pid}")
            cpu_seconds = sum(map(int, (process / "stat").read_text().split()[13:15])) / 100
            peak_kib = int((process / "status").read_text().split("VmHWM:")[1].split()[0])
            log_mib = node.metric("sojourn_log_bytes") >> 20
            print(f"log {log_mib} MiB: ready in {seconds:.1f} s, CPU {cpu_seconds:.1f} s, peak {peak_kib >> 10} MiB")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), [int(size) for size in sys.argv[2:]])
