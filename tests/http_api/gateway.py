"""Runs nginx, Envoy or Traefik with its configuration from deploy/. Only addresses and paths are changed."""

from contextlib import contextmanager
from urllib.parse import quote

from tests.support import ROOT, pages
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.proxies import running_proxy
from tests.support.web import fetch

# The first file is the one that the gateway is started with.
FILES = {
    "nginx": ["nginx/gateway.conf"],
    "envoy": ["envoy/gateway.yaml"],
    "traefik": ["traefik/traefik.yaml", "traefik/gateway.yaml"],
}
# Traefik needs the same health check port on all nodes, so each node has its own loopback address.
NODE_HOSTS = {"eu-1": "127.0.0.1", "eu-2": "127.0.0.2", "eu-3": "127.0.0.3"}
ALL_NODES_TWICE = range(2 * len(NODE_HOSTS))


class Gateway:
    def __init__(self, kind, cluster, application, api_key, overrides=None):
        self.kind = kind
        self.application = application
        self.api_key = api_key
        self.port = reserve_ports()
        self.directory = cluster.directory / f"{kind}-{self.port}"
        self.replacements = {
            **{f"{name}.example": host for name, host in NODE_HOSTS.items()},
            "app-1.example": "127.0.0.1",
            "sessions.example": "localhost",
            "0.0.0.0": "127.0.0.1",
            "listen 8080": f"listen 127.0.0.1:{self.port}",
            "8080": self.port,
            "8081": reserve_ports(),
            "3000": application.server_port,
            "7301": cluster.nodes[0].api_port,
            "7081": cluster.nodes[0].operations_port,
            "/etc/sojourn/tls": cluster.data / "tls",
            "/etc/sojourn": self.directory,
            "/etc/traefik": self.directory,
            **(overrides or {}),
        }

    @contextmanager
    def started(self):
        self.directory.mkdir()
        (self.directory / "nginx-api-key.conf").write_text(f'proxy_set_header Sojourn-Api-Key "{self.api_key}";\n')
        configs = [self._write_config(ROOT / "deploy" / name) for name in FILES[self.kind]]
        with running_proxy(self.kind, configs[0], self.port, env={"SOJOURN_API_KEY": self.api_key}):
            wait_until(f"{self.kind} is ready", lambda: self.request("/login", []).status == 200)
            yield self

    def _write_config(self, shipped):
        config = self.directory / shipped.name
        config.write_text(pages.substitute(shipped.read_text(), self.replacements))
        return config

    def request(self, path, headers, body=None):
        """Sends a request as a browser. No response may reveal the API key or an access token."""
        response = fetch(self.port, path, headers, body)
        assert self.api_key not in f"{response.headers}{response.body}", "the browser got the API key"
        assert "Authorization" not in response.headers, "the browser got an access token"
        return response

    def admit(self, headers, path="/orders", body=None):
        """Sends a request that must be admitted, and returns it as the application saw it."""
        self.application.requests.clear()
        assert self.request(path, headers, body).status == 200, "status"
        (seen,) = self.application.requests
        assert self.api_key not in str(seen.headers), "the application got the API key"
        return seen

    def reject(self, headers, statuses, path="/orders"):
        """Sends a request that must fail with one of these statuses, without reaching the application."""
        self.application.requests.clear()
        status = self.request(path, headers).status
        assert status in statuses, f"status: expected one of {statuses}, got {status}"
        assert self.application.requests == [], "requests that reached the application"


def cookie(session_id: str) -> list[tuple[str, str]]:
    """The header that a browser sends for express-session's cookie."""
    return [("Cookie", f"theme=dark; connect.sid={quote(f's:{session_id}.signature', safe='')}")]


def wait_until_health_checked(gateway: Gateway) -> None:
    """Traefik uses all nodes until their first health check has finished."""
    what = f"{gateway.kind} uses only eu-1"
    wait_until(what, lambda: all(gateway.request("/", []).status == 401 for _ in ALL_NODES_TWICE))
