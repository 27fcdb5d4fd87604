"""Measures `sojourn forward` behind a three-node region at its peak write rate, and its memory during a scan.

Usage: python3 -m tests.benchmarks.forwarding BIN_DIR

Needs Valkey 9's load generator. Kafka, PostgreSQL and the webhook's nginx run on the same machine.
"""

import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from tests.benchmarks.usage import counter, cpu_us, wait_until_idle
from tests.benchmarks.valkey import SET, run_load, write_each_key
from tests.support.cluster import Cluster
from tests.support.databases import Postgres
from tests.support.forwarder import Forwarder
from tests.support.kafka import Kafka
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.proxies import running_proxy
from tests.support.webhook import new_secret

SESSION_COUNTS = (30_000, 300_000)
WRITTEN_KEY_COUNT = 100_000
WRITE_COUNT = 240_000
NGINX_CONFIG = "events {{}} http {{ access_log off; server {{ listen 127.0.0.1:{port}; return 204; }} }}"


def catch_up(forwarder: Forwarder) -> float:
    """Returns how many seconds the forwarder needs to deliver everything that was written so far."""
    started = time.monotonic()

    def has_caught_up() -> bool:
        elapsed = time.monotonic() - started
        return forwarder.metric("lag_seconds") < elapsed

    wait_until("the forwarder has caught up", has_caught_up, timeout=600, interval=0.1)
    assert forwarder.metric("gaps_total") == 0
    return time.monotonic() - started


def peak_mib(forwarder: Forwarder) -> str:
    return f"{counter([forwarder.process.pid], 'status', 'VmHWM') / 1024:.0f}"


def start_forwarder(cluster: Cluster, options: list[object]) -> Forwarder:
    return Forwarder(cluster, Path(tempfile.mkdtemp(dir=cluster.directory)), *options, namespace="redis").start()


def start_webhook(stack: ExitStack, directory: Path) -> list[object]:
    port, config, secret = reserve_ports(), directory / "nginx.conf", directory / "secret"
    config.write_text(NGINX_CONFIG.format(port=port))
    secret.write_text(new_secret())
    stack.enter_context(running_proxy("nginx", config, port))
    return ["--to", f"http://127.0.0.1:{port}/", "--secret-file", secret]


def print_scan(cluster: Cluster, postgres: Postgres, session_count: int) -> None:
    write_each_key(cluster.nodes[0].redis_port, session_count, SET)
    database = postgres.create_database(f"scan_{session_count}")
    with start_forwarder(cluster, ["--to", database.url(), "--values"]) as forwarder:
        seconds = catch_up(forwarder)
        assert database.count("sojourn.live_sessions") == session_count
        print(f"Scan of {session_count} sessions: {seconds:.1f} s, {peak_mib(forwarder)} MiB", flush=True)


def print_load(cluster: Cluster, name: str, options: list[object]) -> None:
    pids = [node.process.pid for node in cluster.nodes]
    with ExitStack() as stack:
        forwarder = stack.enter_context(start_forwarder(cluster, options)) if options else None
        if forwarder:
            catch_up(forwarder)
        own_pids = [forwarder.process.pid] if forwarder else []
        wait_until_idle(cluster.nodes, pids)
        nodes_before, own_before, started = cpu_us(pids), cpu_us(own_pids), time.monotonic()
        run_load([node.redis_port for node in cluster.nodes], 48, WRITE_COUNT, "-P", 16, "-r", WRITTEN_KEY_COUNT, *SET)
        rate = WRITE_COUNT / (time.monotonic() - started)
        cells = [f"{catch_up(forwarder):.1f}", peak_mib(forwarder)] if forwarder else []
        wait_until_idle(cluster.nodes, pids)
        costs = [(cpu_us(pids) - nodes_before) / WRITE_COUNT, (cpu_us(own_pids) - own_before) / WRITE_COUNT]
        print("", name, f"{rate:.0f}", *(f"{cost:.1f}" for cost in costs), *cells, "", sep=" | ", flush=True)


def main(binaries: Path) -> None:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = stack.enter_context(Cluster(binaries, directory, eu=3)).start()
        postgres = stack.enter_context(Postgres()).start()
        kafka = stack.enter_context(Kafka(directory / "kafka")).start()
        kafka.create_topic("sessions")
        webhook = start_webhook(stack, directory)
        print_scan(cluster, postgres, SESSION_COUNTS[0])
        write_each_key(cluster.nodes[0].redis_port, WRITTEN_KEY_COUNT, SET)
        print("Writes per second, CPU per write of the nodes and the forwarder in µs, seconds behind, MiB")
        print_load(cluster, "None", [])
        print_load(cluster, "Kafka", kafka.destination("sessions"))
        print_load(cluster, "Kafka, `--all-events`", [*kafka.destination("sessions"), "--all-events"])
        print_load(cluster, "PostgreSQL", ["--to", postgres.create_database("load").url()])
        print_load(cluster, "Webhook, `--all-events`", [*webhook, "--all-events"])
        print_load(cluster, "None", [])
        print_scan(cluster, postgres, SESSION_COUNTS[1])


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
