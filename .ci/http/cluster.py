"""A local cluster of eu-1 and us-1, and requests to its HTTP port."""

import http.client
import json
import ssl
import subprocess
from contextlib import closing, contextmanager
from typing import NamedTuple

from checks import DEADLINE_S, expect, require, wait_until
from ports import free_ports
from proxies import running

REGIONS = ["eu", "us"]
NAMESPACE = "shop"
_available = list(free_ports())


def unused_ports(count):
    """Reserves consecutive ports, and returns the first."""
    free = set(_available)
    first = next(port for port in _available if free.issuperset(range(port, port + count)))
    for port in range(first, first + count):
        _available.remove(port)
    return first


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def send(connection, method, path, headers, body=None):
    """Sends one request, and closes the connection. `headers` is a list of pairs, so that names can repeat."""
    with closing(connection):
        connection.putrequest(method, path)
        for name, value in headers:
            connection.putheader(name, value)
        if body is not None:
            connection.putheader("Content-Length", len(body))
        connection.endheaders(body)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read())


class Cluster:
    def __init__(self, directory, scheme):
        directory.mkdir()
        self.directory = directory
        self.data = directory / "sojourn-data"
        self.log = directory / "up.log"
        self.scheme = scheme
        self.grpc_port = unused_ports(len(REGIONS))
        self.operations_port = unused_ports(len(REGIONS))
        self.ports = dict(zip(REGIONS, range(first := unused_ports(len(REGIONS)), first + len(REGIONS)), strict=True))
        self.process = None

    @contextmanager
    def started(self, config):
        config_file = self.directory / "extra.toml"
        config_file.write_text(config)
        command = ["sojourn", "--data", self.data, "up", "--regions", ",".join(REGIONS), "--nodes", "1"]
        command += ["--base-port", self.grpc_port, "--operations-port", self.operations_port]
        command += ["--api-port", self.ports["eu"], "--extra-config", config_file]
        with running(self.log, *map(str, command)) as self.process:
            yield

    def wait_until_ready(self):
        def is_ready():
            require(self.process.poll() is None, f"`sojourn up` exited: {self.log.read_text()}")
            return "Ctrl-C" in self.log.read_text()

        wait_until(is_ready, "the cluster is up")

    def url(self, region):
        return f"{self.scheme}://127.0.0.1:{self.ports[region]}"

    def api_key(self):
        return (self.data / "api-key").read_text().strip()

    def environment(self):
        """Describes the cluster to cluster.mjs."""
        return {
            "CLUSTER_DATA": str(self.data),
            "EU_URL": self.url("eu"),
            "US_URL": self.url("us"),
            "NODE_EXTRA_CA_CERTS": str(self.data / "tls/ca.pem"),
        }

    def cli(self, *words):
        done = subprocess.run(["sojourn", "--data", self.data, *words], capture_output=True, text=True, check=False)
        expect(done.returncode, 0, f"exit code of `sojourn {' '.join(words)}` ({done.stderr})")
        return done.stdout.strip()

    def request(self, region, method, path, headers, body=None):
        """Sends a request over TLS."""
        tls = ssl.create_default_context(cafile=self.data / "tls/ca.pem")
        # Python 3.13 requires extensions that the development certificates may lack.
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        connection = http.client.HTTPSConnection("127.0.0.1", self.ports[region], timeout=DEADLINE_S, context=tls)
        return send(connection, method, path, headers, body)

    def call(self, region, method, **fields):
        """Calls a method of the session service, which must succeed."""
        headers = [("Authorization", f"Bearer {self.api_key()}"), ("Content-Type", "application/json")]
        body = json.dumps({"namespace": NAMESPACE, **fields}).encode()
        response = self.request(region, "POST", f"/sojourn.session.v1.SessionService/{method}", headers, body)
        expect(response.status, 200, f"status of {method} ({response.body})")
        return json.loads(response.body)
