"""Runs the load balancer configurations of deploy/ with other names and ports."""

import re
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.support import ROOT
from tests.support.ports import reserve_ports
from tests.support.proxies import running_proxy

PATIENCE_S = 30
# The ports on which the shipped load balancers listen.
GRPC_PORT = "7000"
REDIS_PORT = "6379"
API_PORT = "7301"
HTTP_PORT = "8080"


class Application(ThreadingHTTPServer):
    """Answers its name."""

    def __init__(self, name: str, status: int = 200) -> None:
        self.paths: list[str] = []
        paths = self.paths

        class Handler(BaseHTTPRequestHandler):
            # One packet an answer: health checks hang up after the first.
            wbufsize = 1024

            def do_GET(self) -> None:
                self.send_response(status)
                self.send_header("Content-Length", str(len(name)))
                self.end_headers()
                self.wfile.write(name.encode())
                paths.append(self.path)

            def log_message(self, format: str, *args: object) -> None:
                """Disables the access log."""

        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def stop(self) -> None:
        """Takes no more connections."""
        self.shutdown()
        self.server_close()


def configure(shipped: Path, ports: dict[str, dict[str, int]], listen: dict[str, int], folder: Path) -> Path:
    """A configuration file with the names and ports of this machine."""
    of_server: dict[str, int] = {}

    def replace(found: re.Match[str]) -> str:
        nonlocal of_server
        if name := found["name"]:
            of_server = ports[name]
            return "127.0.0.1"
        # A port can be both a listener and a server port. A server's port follows its name on the same line.
        line = found.string[: found.start()].rpartition("\n")[2]
        is_listener = found["port"] in listen and ".example" not in line
        return str((listen if is_listener else of_server)[found["port"]])

    pattern = r"(?P<name>\w+-\d)\.example|\b(?P<port>7000|8080|7001|7081|3000|6379|7301)\b"
    # Listen only on loopback, because this cluster's Redis port has no password.
    text = re.sub(pattern, replace, shipped.read_text()).replace("0.0.0.0", "127.0.0.1")
    text = re.sub(r"\b(bind|listen) :?(?=\d)", r"\1 127.0.0.1:", text)
    file = folder / f"{shipped.parent.name}-{shipped.name}"
    file.write_text(text)
    return file


def start_balancer(stack: ExitStack, file: str, ports: dict[str, dict[str, int]], directory: Path) -> dict[str, int]:
    """Runs a load balancer in front of these servers. Returns the actual port of each shipped listener."""
    listeners = [HTTP_PORT] if "applications" in file else [GRPC_PORT, REDIS_PORT, API_PORT]
    listen = {listener: reserve_ports() for listener in listeners}
    config = configure(ROOT / "deploy" / file, ports, listen, directory)
    stack.enter_context(running_proxy(file.split("/")[0], config, *listen.values()))
    return listen
