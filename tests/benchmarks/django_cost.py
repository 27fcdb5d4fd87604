"""Measures a Django process's CPU time per request, relative to Django's cache engine on Redis.

Usage: python3 -m tests.benchmarks.django_cost BIN_DIR [PACKAGE_SOURCE_DIR]
"""

import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.python.package import PACKAGE, PREVIOUS_REQUIREMENTS, REQUIREMENTS
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.processes import exchange_line, running
from tests.support.redis_server import running_redis

TURNS = 9


def main(binaries: Path, source: Path = PACKAGE / "src") -> None:
    python = tools.venv(*REQUIREMENTS, *PREVIOUS_REQUIREMENTS, "redis==8.2.1")
    command = [python, Path(__file__).with_name("django_cost_site.py")]
    with tempfile.TemporaryDirectory() as directory, Cluster(binaries, Path(directory), eu=1) as cluster:
        cluster.start()
        redis = cluster.enter_context(running_redis())
        env = {"PYTHONPATH": source, "SOJOURN_API_KEY": cluster.api_key}
        sites = [
            cluster.enter_context(running(*command, url, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            for url in (f"redis://127.0.0.1:{redis.port}", cluster.url("eu"))
        ]
        print("| Request | Redis | Sojourn | Ratio |\n|---|---|---|---|")
        for case in ("read", "write"):
            turns = [[float(exchange_line(site, f"/{case}", 120)) for site in sites] for _ in range(TURNS)]
            with_redis, with_sojourn = map(statistics.median, zip(*turns, strict=True))
            ratio = statistics.median(ours / theirs for theirs, ours in turns)
            print(f"| {case} | {with_redis:.0f} µs | {with_sojourn:.0f} µs | {ratio:.2f} |")


if __name__ == "__main__":
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
