"""A cluster on loopback whose nodes can be restarted with other binaries."""

import contextlib
import http.client
import json
import subprocess

from checks import DEADLINE_S, expect, require, wait_until
from ports import free_ports

CONFIG = """
[node]
cluster_id = "upgrade"
name = "{node.name}"
region = "{node.region}"
listen = "127.0.0.1:{node.peer_port}"
data_dir = "{node.directory}/data"
founder = "{founder}"
seeds = {seeds}

[tls]
cert_file = "{node.directory}/tls/node.pem"
key_file = "{node.directory}/tls/node.key"
ca_file = "{node.directory}/tls/ca.pem"

[keys]
cluster_key_file = "{node.directory}/cluster.key"

[api]
adopted_ids_allowed = true
health_listen = "127.0.0.1:{node.health_port}"

[access]
api_keys_file = "{api_keys}"

[http]
listen = "127.0.0.1:{node.http_port}"

[redis]
listen = "127.0.0.1:{node.redis_port}"

[[redis.prefix]]
starts_with = "json:"
json = true
listed = true
"""


class Node:
    def __init__(self, name, directory, ports):
        self.name = name
        self.region = name.split("-")[0]
        self.directory = directory
        self.peer_port = next(ports)
        self.health_port = next(ports)
        self.redis_port = next(ports)
        self.http_port = next(ports)
        self.process = None
        self.binaries = None
        self.is_serving = False

    def start(self, binaries):
        self.binaries = binaries
        with (self.directory / "log").open("a") as log:
            arguments = [binaries / "sojournd", "--config", self.directory / "sojournd.toml"]
            self.process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait_until_ready(self):
        wait_until(self._is_ready, f"{self.name} is ready")
        self.is_serving = True

    def stop(self):
        self.is_serving = False
        self.process.terminate()
        wait_until(lambda: self.process.poll() is not None, f"{self.name} has stopped")
        expect(self.process.returncode, 0, f"exit code of {self.name}")

    def has_logged(self, text):
        return text in (self.directory / "log").read_text()

    def _is_ready(self):
        require(self.process.poll() is None, f"{self.name} exited: {(self.directory / 'log').read_text()[-1_000:]}")
        connection = http.client.HTTPConnection("127.0.0.1", self.health_port, timeout=DEADLINE_S)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.request("GET", "/readyz")
            return connection.getresponse().status == http.HTTPStatus.OK
        return False


class Cluster:
    def __init__(self, directory, names):
        self.directory = directory / "upgrade"
        self.api_key = None
        ports = free_ports()
        self.nodes = [Node(name, self.directory / "nodes" / name, ports) for name in names]

    def start(self, binaries):
        members = [f"{node.region}/{node.name}=127.0.0.1:{node.peer_port}" for node in self.nodes]
        subprocess.run([binaries / "sojourn", "prepare", self.directory, *members], check=True, capture_output=True)
        api_keys = self.directory / "api-keys.toml"
        create_key = [binaries / "sojourn", "api-key", "create", "shop", "--file", api_keys, "--json"]
        self.api_key = json.loads(subprocess.check_output(create_key))["key"]
        seeds = [f"127.0.0.1:{node.peer_port}" for node in self.nodes]
        for node in self.nodes:
            config = CONFIG.format(node=node, founder=self.nodes[0].name, seeds=seeds, api_keys=api_keys)
            (node.directory / "sojournd.toml").write_text(config)
            node.start(binaries)
        for node in self.nodes:
            node.wait_until_ready()

    def replicas_agree(self, binaries):
        operator = self.directory / "clients/operator"
        arguments = [binaries / "sojourn", "status", "--digests", "--endpoints", f"127.0.0.1:{self.nodes[0].peer_port}"]
        arguments += ["--ca", operator / "ca.pem", "--cert", operator / "client.pem", "--key", operator / "client.key"]
        return subprocess.run(arguments, check=False, capture_output=True).returncode == 0

    def close(self):
        for node in self.nodes:
            if node.process:
                node.process.kill()
                node.process.wait()
