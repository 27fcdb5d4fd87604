"""Logs in one million users over the Redis port, and fails if the node exceeds its memory budget. Needs Valkey 9.

Usage: python3 -m tests.benchmarks.login_flood BIN_DIR
"""

import json
import sys
import tempfile
from pathlib import Path

from tests.benchmarks.usage import counter
from tests.benchmarks.valkey import SET, run_load
from tests.support.cluster import Cluster

BUDGET_MIB = 256
LOGINS_PER_TURN = 200_000
TURNS = 5
SESSION = json.dumps({"cookie": {}, "passport": {"user": "u__rand_int__"}, "cart": "a" * 450})


def main(binaries: Path) -> None:
    with tempfile.TemporaryDirectory() as directory, Cluster(binaries, Path(directory), eu=1) as cluster:
        (node,) = cluster.start(f"engine.cache_bytes_max = {BUDGET_MIB << 20}").nodes
        for _ in range(TURNS):
            run_load([node.redis_port], 16, LOGINS_PER_TURN, "-P", 16, "-r", 2**31 - 1, *SET[:2], SESSION, *SET[3:])
            peak_mib = counter([node.process.pid], "status", "VmHWM") >> 10
            print(f"{node.metric('sojourn_records ')} records, peak memory {peak_mib} of {BUDGET_MIB} MiB", flush=True)
            if peak_mib >= BUDGET_MIB:
                sys.exit("the node has exceeded its budget")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
