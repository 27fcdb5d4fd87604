"""Measures the CPU time of an Express page on three nodes, and with connect-redis on a Valkey primary and two replicas.

Usage: python3 -m tests.benchmarks.express_cost BIN_DIR

The total covers the application and all three servers. It is counted until they are idle again, so it includes
checkpoints, but not what idle servers use during that wait. Every session has a user. Each turn measures both stores,
and a ratio is the median of the turns' ratios.
"""

import argparse
import json
import re
import shutil
import statistics
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple
from urllib.request import urlopen

from tests.benchmarks.usage import cpu_us, wait_until_idle
from tests.benchmarks.valkey import start_primary_and_replicas
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.node_package import CONNECT_REDIS, EXPRESS, copy_sources, pack
from tests.support.ports import reserve_ports
from tests.support.processes import Variables, run, running, wait_for_server


class Load(NamedTuple):
    page: str
    connections: int


class Store(NamedTuple):
    name: str
    env: Variables
    pids: list[int]
    nodes: list[Node]


class Site(NamedTuple):
    store: Store
    url: str
    pid: int
    wrk_script: Path


class Cost(NamedTuple):
    """CPU time per page, in microseconds."""

    application: float
    servers: float
    total: float


LOADS = [Load("read", 32), Load("write", 32), Load("write", 1)]
IDLE_SECONDS = 3


def start_sojourn(stack: ExitStack, binaries: Path, directory: Path) -> Store:
    cluster = stack.enter_context(Cluster(binaries, directory, eu=3))
    nodes = cluster.start("api.adopted_ids_allowed = true").nodes
    urls = ",".join(f"http://127.0.0.1:{node.api_port}" for node in nodes)
    env = {"SOJOURN_URL": urls, "SOJOURN_API_KEY": cluster.api_key}
    return Store("sojourn", env, [node.process.pid for node in nodes], nodes)


def start_valkey(stack: ExitStack) -> Store:
    servers = start_primary_and_replicas(stack)
    env = {"REDIS_URL": f"redis://127.0.0.1:{servers[0].port}"}
    return Store("valkey", env, [server.process.pid for server in servers], [])


def log_in(url: str, user: int) -> str:
    with urlopen(f"{url}/login/user{user}") as response:
        return "; ".join(cookie.split(";")[0] for cookie in response.headers.get_all("Set-Cookie"))


def start_site(stack: ExitStack, directory: Path, store: Store, session_count: int) -> Site:
    port = reserve_ports()
    url = f"http://127.0.0.1:{port}"
    log = directory / f"{store.name}.log"
    env = {**store.env, "NODE_ENV": "production"}
    process = stack.enter_context(running("node", "express_app.mjs", store.name, port, cwd=directory, env=env, log=log))
    wait_for_server(process, log, lambda: log_in(url, 0))
    with ThreadPoolExecutor() as pool:
        cookies = ",".join(pool.map(lambda user: json.dumps(log_in(url, user)), range(session_count)))
    request = "wrk.format(nil, nil, {Cookie = all[math.random(#all)]})"
    script = directory / f"{store.name}.lua"
    script.write_text(f"local all = {{{cookies}}}\nrequest = function() return {request} end")
    return Site(store, url, process.pid, script)


def request_pages(site: Site, load: Load, seconds: int) -> int:
    options = ["-t1", f"-c{load.connections}", f"-d{seconds}s", "--timeout", "10s", "-s", site.wrk_script]
    report = run("wrk", *options, f"{site.url}/{load.page}")
    assert "Non-2xx" not in report and "Socket errors" not in report, report
    return int(re.findall(r"(\d+) requests in", report)[0])


def warm_up(site: Site, page: str, count: int) -> None:
    """Lets V8 optimize the application's code."""
    while count > 0:
        count -= request_pages(site, Load(page, 32), 1)
    wait_until_idle(site.store.nodes, site.store.pids)


def measure_idle_us_per_s(store: Store) -> float:
    before = cpu_us(store.pids)
    time.sleep(IDLE_SECONDS)
    return (cpu_us(store.pids) - before) / IDLE_SECONDS


def measure(site: Site, load: Load, seconds: int) -> Cost:
    store = site.store
    application_before = cpu_us([site.pid])
    servers_before = cpu_us(store.pids)
    pages = request_pages(site, load, seconds)
    finished_s = time.monotonic()
    wait_until_idle(store.nodes, store.pids)
    waited_s = time.monotonic() - finished_s
    application = (cpu_us([site.pid]) - application_before) / pages
    servers_us = cpu_us(store.pids) - servers_before
    servers = (servers_us - waited_s * measure_idle_us_per_s(store)) / pages
    return Cost(application, servers, application + servers)


def compare(own: Sequence[float], peer: Sequence[float]) -> str:
    ratios = [ours / theirs for ours, theirs in zip(own, peer, strict=True)]
    medians = f"{statistics.median(own):.0f} / {statistics.median(peer):.0f} µs"
    return f"{medians} = {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def main(options: argparse.Namespace, directory: Path, stack: ExitStack) -> None:
    tools.apt("wrk")
    tools.conda("valkey-server=9.1.0")
    tools.npm_install(directory, pack(copy_sources(directory / "checkout")), *EXPRESS, *CONNECT_REDIS)
    shutil.copy(Path(__file__).with_name("express_app.mjs"), directory)
    stores = [start_sojourn(stack, options.binaries.resolve(), directory), start_valkey(stack)]
    sites = [start_site(stack, directory, store, options.sessions) for store in stores]
    print("Sojourn / Valkey: CPU time per page, and the ratio with its range")
    print("| Page | Connections | Application | Servers | Total |")
    for load in LOADS:
        for site in sites:
            warm_up(site, load.page, options.warmup)
        turns = [[measure(site, load, options.seconds) for site in sites] for _ in range(options.turns)]
        own, peer = (zip(*costs, strict=True) for costs in zip(*turns, strict=True))
        print("|", " | ".join([load.page, str(load.connections), *map(compare, own, peer)]), "|", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, metavar="BIN_DIR")
    parser.add_argument("--sessions", type=int, default=10_000)
    parser.add_argument("--warmup", type=int, default=30_000, help="unmeasured pages per store before each load")
    parser.add_argument("--seconds", type=int, default=10, help="how long each store is loaded in a turn")
    parser.add_argument("--turns", type=int, default=3)
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as contexts:
        main(parser.parse_args(), Path(scratch), contexts)
