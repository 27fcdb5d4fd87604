"""Runs commands and opens connections inside tests/engines/sandbox."""

import ctypes
import socket
import ssl
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

from tests.support import ROOT
from tests.support.processes import run

SANDBOX_SCRIPT = ROOT / "tests/engines/sandbox"
CLONE_NEWNET = 0x4000_0000
T = TypeVar("T")


class Sandbox:
    def __init__(self, home: Path) -> None:
        self.home = home
        self.command = [SANDBOX_SCRIPT, "run", home]
        first_process = run("pgrep", "--parent", (home / "outer.pid").read_text().strip()).strip()
        self.proc = Path("/proc", first_process)

    def run(self, *command: object, **options: Any) -> str:
        return run(*self.command, *command, cwd=self.home, **options)

    def shell(self, script: str, status: int | None = 0) -> str:
        """Returns the script's standard output and standard error."""
        return self.run(
            "bash", "-euo", "pipefail", "-c", script, status=status, stderr=subprocess.STDOUT, timeout=180
        ).strip()

    def path(self, inside: Path) -> Path:
        """The path through which this process reaches a file system that only the sandbox has mounted."""
        return self.proc / "root" / inside.relative_to("/")

    def in_network(self, action: Callable[[], T]) -> T:
        """Calls `action` in the sandbox's network. The sockets and processes that it creates stay there."""

        def call_inside() -> T:
            with (self.proc / "ns/net").open() as network:
                assert ctypes.CDLL(None).setns(network.fileno(), CLONE_NEWNET) == 0, "cannot enter the sandbox"
            return action()

        # Only this short-lived thread changes its namespace.
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(call_inside).result()

    def connect(self, address: str, port: int) -> socket.socket:
        """Connects to an IP address in the sandbox's network."""
        return self.in_network(lambda: socket.create_connection((address, port), timeout=30))

    def connect_tls(self, host: str, port: int, ca_certificate: str) -> ssl.SSLSocket:
        address = self.run("getent", "hosts", host).split()[0]
        context = ssl.create_default_context(cadata=ca_certificate)
        return context.wrap_socket(self.connect(address, port), server_hostname=host)
