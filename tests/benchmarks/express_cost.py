"""Measures an Express application's CPU time per request, relative to connect-redis. Needs `wrk` and `redis-server`.

Usage: python3 -m tests.benchmarks.express_cost BIN_DIR
"""

import json
import re
import shutil
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

from tests.benchmarks.usage import cpu_us
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.node_package import CONNECT_REDIS, EXPRESS, copy_sources, pack
from tests.support.ports import reserve_ports
from tests.support.processes import Variables, run, running, wait_for_server
from tests.support.redis_server import running_redis

SESSION_COUNT = 200
WARMUP_REQUESTS = 30_000
TURNS = 5
# The route and the number of connections.
CASES = [("write", 32), ("write", 1), ("read", 32)]


def log_in(url: str, user: int) -> str:
    with urlopen(f"{url}/login/user{user}") as response:
        return "; ".join(cookie.split(";")[0] for cookie in response.headers.get_all("Set-Cookie"))


@contextmanager
def running_application(directory: Path, store: str, env: Variables) -> Iterator[Callable[[str, int], float]]:
    """Yields a function that returns the CPU time per request, in microseconds."""
    port = reserve_ports()
    url = f"http://127.0.0.1:{port}"
    log = directory / f"{store}.log"
    script = directory / f"{store}.lua"

    def send_requests(route: str, connections: int) -> int:
        report = run("wrk", "-t1", f"-c{connections}", "-d2s", "-s", script, f"{url}/{route}")
        assert "Non-2xx" not in report, report
        return int(re.findall(r"(\d+) requests in", report)[0])

    def measure(route: str, connections: int) -> float:
        before = cpu_us([process.pid])
        count = send_requests(route, connections)
        return (cpu_us([process.pid]) - before) / count

    with running("node", "express_app.mjs", store, port, cwd=directory, env=env, log=log) as process:
        wait_for_server(process, log, lambda: log_in(url, 0))
        cookies = ",".join(json.dumps(log_in(url, user)) for user in range(SESSION_COUNT))
        request = "wrk.format(nil, nil, {Cookie = all[math.random(#all)]})"
        script.write_text(f"local all = {{{cookies}}}\nrequest = function() return {request} end")
        sent = 0
        while sent < WARMUP_REQUESTS:
            sent += send_requests(*CASES[0])
        yield measure


def main(binaries: Path, directory: Path) -> None:
    tools.npm_install(directory, pack(copy_sources(directory / "checkout")), *EXPRESS, *CONNECT_REDIS)
    shutil.copy(Path(__file__).with_name("express_app.mjs"), directory)
    with Cluster(binaries, directory, eu=1) as cluster, running_redis() as redis:
        cluster.start("api.adopted_ids_allowed = true")
        env = {"SOJOURN_URL": cluster.url("eu"), "SOJOURN_API_KEY": cluster.api_key, "NODE_ENV": "production"}
        env["REDIS_URL"] = f"redis://127.0.0.1:{redis.port}"
        with (
            running_application(directory, "sojourn", env) as sojourn,
            running_application(directory, "redis", env) as control,
        ):
            print("| Request | Connections | Sojourn | connect-redis | Ratio |")
            for route, connections in CASES:
                turns = [(sojourn(route, connections), control(route, connections)) for _ in range(TURNS)]
                costs = " | ".join(f"{statistics.median(column):.0f} µs" for column in zip(*turns, strict=True))
                ratio = statistics.median(ours / theirs for ours, theirs in turns)
                print(f"| {route} | {connections} | {costs} | {ratio:.2f} |", flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(sys.argv[1]).resolve(), Path(scratch))
