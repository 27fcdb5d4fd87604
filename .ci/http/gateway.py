"""Runs nginx, Envoy or Traefik with its configuration from deploy/. Only addresses and paths are changed."""

import http.client
import os
import re
from contextlib import contextmanager

from checks import DEADLINE_S, expect, require, wait_until
from cluster import send, unused_ports
from proxies import command, is_open, running
from tools import ROOT

# The first file is the one that the gateway is started with.
FILES = {
    "nginx": ["nginx/gateway.conf"],
    "envoy": ["envoy/gateway.yaml"],
    "traefik": ["traefik/traefik.yaml", "traefik/gateway.yaml"],
}
# Traefik needs the same health check port on all nodes, so each node has its own loopback address.
NODE_HOSTS = {"eu-1": "127.0.0.1", "eu-2": "127.0.0.2", "eu-3": "127.0.0.3"}


class Gateway:
    def __init__(self, kind, cluster, application, api_key, overrides=None):
        self.kind = kind
        self.application = application
        self.api_key = api_key
        self.port = unused_ports(1)
        self.directory = cluster.directory / f"{kind}-{self.port}"
        self.log = self.directory / "log"
        self.replacements = {
            **{f"{name}.example": host for name, host in NODE_HOSTS.items()},
            "app-1.example": "127.0.0.1",
            "sessions.example": "localhost",
            "0.0.0.0": "127.0.0.1",
            "listen 8080": f"listen 127.0.0.1:{self.port}",
            "8080": self.port,
            "8081": unused_ports(1),
            "3000": application.server_port,
            "7301": cluster.ports["eu"],
            "7081": cluster.operations_port,
            "/etc/sojourn/tls": cluster.data / "tls",
            "/etc/sojourn": self.directory,
            "/etc/traefik": self.directory,
            **(overrides or {}),
        }
        self.process = None

    @contextmanager
    def started(self):
        self.directory.mkdir()
        (self.directory / "nginx-api-key.conf").write_text(f'proxy_set_header Sojourn-Api-Key "{self.api_key}";\n')
        configs = [self._write_config(ROOT / "deploy" / name) for name in FILES[self.kind]]
        environment = {**os.environ, "SOJOURN_API_KEY": self.api_key}
        with running(self.log, *command(self.kind, configs[0]), env=environment) as self.process:
            yield self

    def _write_config(self, shipped):
        pattern = "|".join(map(re.escape, self.replacements))
        config = self.directory / shipped.name
        config.write_text(re.sub(pattern, lambda found: str(self.replacements[found[0]]), shipped.read_text()))
        return config

    def wait_until_ready(self):
        def is_ready():
            require(self.process.poll() is None, f"{self.kind} exited: {self.log.read_text()}")
            return is_open(self.port) and self.request("/login", []).status == 200

        wait_until(is_ready, f"{self.kind} is ready")

    def request(self, path, headers, body=None):
        """Sends a request as a browser. No response may reveal the API key or an access token."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE_S)
        response = send(connection, "GET" if body is None else "POST", path, headers, body)
        require(self.api_key not in f"{response.headers}{response.body}", "the browser got the API key")
        require("Authorization" not in response.headers, "the browser got an access token")
        return response

    def admit(self, headers, path="/orders", body=None):
        """Sends a request that must be admitted, and returns it as the application saw it."""
        self.application.requests.clear()
        expect(self.request(path, headers, body).status, 200, "status")
        (seen,) = self.application.requests
        require(self.api_key not in str(seen.headers), "the application got the API key")
        return seen

    def reject(self, headers, statuses, path="/orders"):
        """Sends a request that must fail with one of these statuses, without reaching the application."""
        self.application.requests.clear()
        status = self.request(path, headers).status
        require(status in statuses, f"status: expected one of {statuses}, got {status}")
        expect(self.application.requests, [], "requests that reached the application")
