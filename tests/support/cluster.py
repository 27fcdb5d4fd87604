"""A Sojourn cluster on loopback."""

import itertools
import json
import ssl
import tomllib
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Self

from tests.support.node import Node
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import run, running, wait_for_server
from tests.support.wan import Wan
from tests.support.web import call_api

NAMESPACE = "shop"
# Dotted keys let a test add settings to the same tables.
NODE_CONFIG = """
node.cluster_id = "{cluster.data.name}"
node.name = "{node.name}"
node.region = "{node.region}"
node.listen = "127.0.0.1:{node.grpc_port}"
node.data_dir = "{node.directory}/data"
node.founder = "{cluster.nodes[0].name}"
node.seeds = {seeds}
tls.cert_file = "{node.directory}/tls/node.pem"
tls.key_file = "{node.directory}/tls/node.key"
tls.ca_file = "{node.directory}/tls/ca.pem"
keys.cluster_key_file = "{node.directory}/cluster.key"
access.api_keys_file = "{cluster.data}/api-keys.toml"
api.health_listen = "127.0.0.1:{node.operations_port}"
http.listen = "127.0.0.1:{node.api_port}"
redis.listen = "127.0.0.1:{node.redis_port}"
"""


class Cluster(ExitStack):
    """So many nodes in each region. `up` or `start` runs them until the context exits."""

    def __init__(self, binaries: Path, directory: Path, **regions: int) -> None:
        super().__init__()
        directory.mkdir(exist_ok=True)
        self.binaries = binaries
        self.directory = directory
        self.regions = regions
        self.data = directory / "sojourn-data"
        self.log = directory / "up.log"
        # Contains ca.pem, client.pem and client.key.
        self.certificates = self.data / "tls"
        self.has_https = False
        names = [f"{region}-{index + 1}" for region, count in regions.items() for index in range(count)]
        first_ports = [reserve_ports(len(names)) for _ in range(4)]
        self.nodes = [
            Node(name, self.data / "nodes" / name, [port + index for port in first_ports], self)
            for index, name in enumerate(names)
        ]

    def up(self, *flags: str, config: str = "") -> Self:
        """Runs `sojourn up`, as the manual does. Tests cause faults with `cli("node", ...)` and `cli("link", ...)`."""
        (size,) = set(self.regions.values())
        first = self.nodes[0]
        extra_config = self.directory / "extra.toml"
        extra_config.write_text(config)
        self.has_https = tomllib.loads(config).get("http", {}).get("tls", False)
        self.command: list[object] = [self.binaries / "sojourn", "--data", self.data]
        options = ["--regions", ",".join(self.regions), "--nodes", size, "--extra-config", extra_config, *flags]
        options += ["--base-port", first.grpc_port, "--operations-port", first.operations_port]
        options += ["--redis-port", first.redis_port, "--api-port", first.api_port]
        process = self.enter_context(running(*self.command, "up", *options, log=self.log))
        wait_for_server(process, self.log, lambda: "Ctrl-C" in self.log.read_text())
        self.api_key = (self.data / "api-key").read_text().strip()
        return self

    def start(self, config: str = "", *, with_wan: bool = False) -> Self:
        """Runs each node as a child process, so that tests can signal it or replace its binary."""
        self.configure(config, with_wan=with_wan)
        for node in self.nodes:
            node.start(self.binaries)
        for node in self.nodes:
            node.wait_until_ready()
        self.settle()
        return self

    def configure(self, config: str = "", *, with_wan: bool = False) -> None:
        """Writes each node's files, and starts no node."""
        sojourn = self.binaries / "sojourn"
        addresses = {node: f"127.0.0.1:{node.grpc_port}" for node in self.nodes}
        run(sojourn, "prepare", self.data, *(f"{node.region}/{node.name}={addresses[node]}" for node in self.nodes))
        created = run(sojourn, "api-key", "create", "shop", "--file", self.data / "api-keys.toml", "--json")
        self.api_key = json.loads(created)["key"]
        self.certificates = self.data / "clients/operator"
        self.command = self.command_at(self.nodes[0])
        routes = {}
        if with_wan:
            self.wan = self.enter_context(closing(Wan()))
            routes = {node: f"127.0.0.1:{self.wan.route(node.grpc_port)}" for node in self.nodes}
        for node in self.nodes:
            remote = {peer: route for peer, route in routes.items() if peer.region != node.region}
            text = NODE_CONFIG.format(cluster=self, node=node, seeds=list((addresses | remote).values()))
            text += "".join(f'node.routes.{peer.region}.{peer.name} = "{route}"\n' for peer, route in remote.items())
            node.config.write_text(text + config)

    def restart_together(self, *releases: Path) -> None:
        """Stops all nodes, and starts them with the given binaries in turn."""
        for node in self.nodes:
            node.stop()
        for node, binaries in zip(self.nodes, itertools.cycle(releases)):
            node.start(binaries)
        for node in self.nodes:
            node.wait_until_ready()
        self.settle()

    def command_at(self, node: Node) -> list[object]:
        """The CLI with the options that connect it to this node."""
        files = self.certificates
        credentials = ["--ca", files / "ca.pem", "--cert", files / "client.pem", "--key", files / "client.key"]
        return [self.binaries / "sojourn", "--endpoints", f"127.0.0.1:{node.grpc_port}", *credentials]

    def cli(self, *words: str) -> str:
        return run(*self.command, *words).strip()

    def settle(self, timeout: float = DEADLINE_S) -> None:
        what = "all nodes are ready and linked, and their replicas agree"
        # The CLI fails while replicas differ.
        wait_until(what, self._is_settled, timeout=timeout, interval=0.2, ignore=(AssertionError,))

    def _is_settled(self) -> bool:
        views = json.loads(self.cli("status", "--digests", "--json"))["nodes"]
        return len(views) == len(self.nodes) and all(
            view.get("ready")
            and not view["next_layout_version"]
            and view["layout_version"] == views[0]["layout_version"]
            and sum(peer["connected"] for peer in view["peers"]) == len(views) - 1
            for view in views
        )

    def node_in(self, region: str) -> Node:
        return next(node for node in self.nodes if node.region == region)

    def tls_context(self) -> ssl.SSLContext:
        """Trusts the cluster's CA, and has no client certificate."""
        context = ssl.create_default_context(cafile=self.certificates / "ca.pem")
        # Python 3.13 requires extensions that the development certificates may lack.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context

    def url(self, region: str) -> str:
        return f"{'https' if self.has_https else 'http'}://127.0.0.1:{self.node_in(region).api_port}"

    def call(self, region: str, method: str, **fields: object) -> Any:
        """Calls a method of the session service over HTTP. It must succeed."""
        response = call_api(
            self.node_in(region).api_port,
            self.api_key,
            f"sojourn.session.v1.SessionService/{method}",
            {"namespace": NAMESPACE, **fields},
            self.tls_context() if self.has_https else None,
        )
        assert response.status == 200, response.body
        return json.loads(response.body)

    def environment(self) -> dict[str, object]:
        """Describes the cluster to cluster.mjs, and to the tests of the Python package."""
        urls = {f"{region.upper()}_URL": self.url(region) for region in self.regions}
        return {"CLUSTER_DATA": self.data, "NODE_EXTRA_CA_CERTS": self.certificates / "ca.pem", **urls}

    def documented_ports(self) -> dict[str, object]:
        """Maps the ports that the manual shows for eu-1 and us-1 to the actual ones."""
        ports: dict[str, object] = {}
        for digit, node in ((1, self.node_in("eu")), (4, self.node_in("us"))):
            for prefix, port in ((700, node.grpc_port), (720, node.redis_port), (730, node.api_port)):
                ports[f":{prefix}{digit}"] = f":{port}"
        return ports
