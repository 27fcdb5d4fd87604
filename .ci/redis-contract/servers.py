"""Starts and stops Sojourn clusters and redis-server on loopback."""

from __future__ import annotations

import http.client
import itertools
import json
import os
import secrets
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from checks import wait_until
from resp import Client
from wan import Wan

# Below the ephemeral range, so that no outgoing connection takes the port of a node that is restarting.
PORTS = itertools.count(30_000 + os.getpid() % 25 * 100)
PREFIXES = """
[[redis.prefix]]
starts_with = "never:"
after_delete = "never"
listed = true

[[redis.prefix]]
starts_with = "seen:"
after_delete = "if_seen_absent"
listed = true

[[redis.prefix]]
starts_with = "json:"
json = true
listed = true

[[redis.prefix]]
starts_with = ""
listed = true
"""


def free_port() -> int:
    while True:
        port = next(PORTS)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


@contextmanager
def redis_server() -> Iterator[int]:
    """Runs the control, and yields its port."""
    port = free_port()

    def is_ready() -> bool:
        with Client(port) as client:
            return bool(client("PING") == "PONG")

    with tempfile.TemporaryDirectory() as directory:
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", directory]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                wait_until("redis-server is ready", is_ready)
                yield port
            finally:
                process.kill()


class Node:
    """One sojournd process."""

    def __init__(self, binaries: Path, directory: Path, region: str, number: int) -> None:
        self.region = region
        self.name = f"{region}-{number}"
        self.binary = binaries / "sojournd"
        self.config = directory / f"{self.name}.toml"
        self.grpc_port = free_port()
        self.http_port = free_port()
        self.redis_port = free_port()
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.config.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen([self.binary, "--config", self.config], stdout=log, stderr=log)

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        self.process.wait()

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def restart(self) -> None:
        self.kill()
        self.start()
        wait_until(f"{self.name} is ready", lambda: self.get("/readyz")[0] == http.HTTPStatus.OK)

    @contextmanager
    def frozen(self) -> Iterator[None]:
        assert self.process
        self.process.send_signal(signal.SIGSTOP)
        # The threads stop some time after the signal.
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def connect(self) -> Client:
        return Client(self.redis_port)

    def get(self, path: str) -> tuple[int, str]:
        with closing(http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=10)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def metric(self, name: str, label: str = "") -> int:
        """The sum of the series whose labels contain the text."""
        rows = (line.rsplit(" ", 1) for line in self.get("/metrics")[1].splitlines() if line.startswith(name))
        return round(sum(float(value) for series, value in rows if label in series))


class Cluster:
    """Nodes with a temporary CA. Traffic between regions goes through `wan`."""

    def __init__(self, binaries: Path, directory: Path, regions: dict[str, int]) -> None:
        self.binaries = binaries
        self.directory = directory
        self.wan = Wan()
        self.nodes = [
            Node(binaries, directory, region, index + 1) for region, count in regions.items() for index in range(count)
        ]
        (directory / "cluster.key").write_text(secrets.token_hex(32))
        self.issue_certificate("ca", None)
        self.issue_certificate("client", "client/client")
        routes = {node.name: self.wan.route(node.grpc_port) for node in self.nodes}
        for node in self.nodes:
            self.issue_certificate(node.name, f"node/{node.region}/{node.name}")
            node.config.write_text(self.config(node, routes))

    def issue_certificate(self, name: str, identity: str | None) -> None:
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
        command += ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
        if identity:
            command += ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "basicConstraints=critical,CA:FALSE"]
            command += ["-addext", "extendedKeyUsage=serverAuth,clientAuth"]
            command += ["-addext", f"subjectAltName=URI:sojourn://test/{identity},IP:127.0.0.1"]
        subprocess.run(command, cwd=self.directory, check=True, capture_output=True)

    def config(self, node: Node, routes: dict[str, int]) -> str:
        first = self.nodes[0]
        seed = first.grpc_port if first.region == node.region else routes[first.name]
        remote = [peer for peer in self.nodes if peer.region != node.region]
        lines = [
            "[node]",
            "cluster_id = 'test'",
            f"name = '{node.name}'",
            f"region = '{node.region}'",
            f"listen = '127.0.0.1:{node.grpc_port}'",
            f"data_dir = '{self.directory / node.name}'",
            "bootstrap = true\nbootstrap_wait_ms = 0" if node is first else f"seeds = ['127.0.0.1:{seed}']",
            *(f"routes.{peer.region}.{peer.name} = '127.0.0.1:{routes[peer.name]}'" for peer in remote),
            "[tls]",
            f"cert_file = '{self.directory / node.name}.pem'",
            f"key_file = '{self.directory / node.name}.key'",
            f"ca_file = '{self.directory}/ca.pem'",
            "[keys]",
            f"cluster_key_file = '{self.directory}/cluster.key'",
            "[api]",
            f"health_listen = '127.0.0.1:{node.http_port}'",
            # No Redis reply may depend on this limit. It is low so that a slow machine's flood exceeds it too.
            "lookups_per_second_max = 20",
            "[redis]",
            f"listen = '127.0.0.1:{node.redis_port}'",
        ]
        return "\n".join(lines) + PREFIXES

    def is_settled(self) -> bool:
        command = [str(self.binaries / "sojourn"), "status", "--digests", "--json"]
        command += ["--endpoints", f"127.0.0.1:{self.nodes[0].grpc_port}"]
        command += ["--ca", "ca.pem", "--cert", "client.pem", "--key", "client.key"]
        result = subprocess.run(command, cwd=self.directory, capture_output=True, check=False)
        if result.returncode:
            return False
        views = json.loads(result.stdout)["nodes"]
        return len(views) == len(self.nodes) and all(
            view.get("ready")
            and not view["next_layout_version"]
            and view["layout_version"] == views[0]["layout_version"]
            and sum(peer["connected"] for peer in view["peers"]) == len(views) - 1
            for view in views
        )

    def settle(self) -> None:
        wait_until("all nodes are ready and linked, and their replicas agree", self.is_settled, interval=0.2)

    def discarded_writes(self, rule: str) -> int:
        return sum(node.metric("sojourn_redis_discarded_writes_total", f'rule="{rule}"') for node in self.nodes)


@contextmanager
def running_cluster(binaries: Path, **regions: int) -> Iterator[Cluster]:
    """Runs so many nodes in each region."""
    with tempfile.TemporaryDirectory(prefix="redis-contract-") as directory, ExitStack() as cleanup:
        cluster = Cluster(binaries, Path(directory), regions)
        cleanup.callback(cluster.wan.close)
        for node in cluster.nodes:
            cleanup.callback(node.kill)
            node.restart()
        cluster.settle()
        yield cluster
