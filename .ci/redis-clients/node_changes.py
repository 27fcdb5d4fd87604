#!/usr/bin/env python3
"""Counts the commands that real clients lose behind HAProxy while a node is restarted, drained and removed.

.ci/redis-clients/node_changes.py BINARIES: BINARIES is the directory of sojourn. The region has five nodes.
Fails on any error reply. Commands that were in transit when their connection closed are counted, but are allowed.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
BASE_PORT = 25_801
REDIS_PORT = 25_811
OPERATIONS_PORT = 25_821
BALANCER_PORT = 25_830
NODE_COUNT = 5
TIMEOUT_SECONDS = 300
# The commands that each client sends before and after a change. At about 500 per second, they outlast the health check.
SETTLING_COMMANDS = 1_200
CHANGES = {
    "restart": ["node", "restart", "eu-3"],
    "drain": ["node", "drain", "eu-4", "--yes"],
    "remove": ["node", "remove", "eu-5", "--yes"],
}
HAPROXY_CONFIG = f"""
defaults
  mode tcp
  timeout connect 3s
  timeout client 1m
  timeout server 1m
  option redispatch 1
listen redis
  bind 127.0.0.1:{BALANCER_PORT}
  balance leastconn
  option httpchk GET /readyz
  default-server check inter 1s fall 2 rise 2 on-marked-down shutdown-sessions
""" + "".join(f"  server n{n} 127.0.0.1:{REDIS_PORT + n} port {OPERATIONS_PORT + n}\n" for n in range(NODE_COUNT))


def install_clients(directory: Path) -> dict[str, list[str]]:
    """Installs the libraries, and returns the command of each client."""
    npm = ["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", str(directory)]
    subprocess.run([*npm, "redis@5.12.5", "ioredis@5.11.1"], check=True)
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--root-user-action=ignore"]
    subprocess.run([*pip, "--target", str(directory / "python"), "redis==8.2.1"], check=True)
    script = str(HERE / "node_changes_client.cjs")
    return {
        "node-redis": ["node", script, "node-redis"],
        "ioredis": ["node", script, "ioredis"],
        "redis-py": [sys.executable, str(HERE / "node_changes_client.py")],
    }


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Polls a condition. A connection error counts as "not yet"."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    sys.exit(f"timed out waiting until {what}")


def responds_to_ping(port: int) -> bool:
    """Whether a ready node is behind the port."""
    with socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
        connection.sendall(b"PING\r\n")
        return connection.recv(5) == b"+PONG"


def outcomes(client: subprocess.Popen[str]) -> Counter[str]:
    """Asks a client how its commands have ended so far: `ok`, `reply ERROR` or `connection ERROR`."""
    assert client.stdin and client.stdout
    print(file=client.stdin, flush=True)
    return Counter(json.loads(client.stdout.readline()))


def settle(clients: dict[str, subprocess.Popen[str]]) -> dict[str, Counter[str]]:
    """Waits until every client has completed more commands, and returns their outcomes."""
    goals = {client: outcomes(client)["ok"] + SETTLING_COMMANDS for client in clients.values()}
    wait_until("the clients make progress", lambda: all(outcomes(it)["ok"] >= goal for it, goal in goals.items()))
    return {name: outcomes(client) for name, client in clients.items()}


def main() -> int:
    """Makes each change under load, and prints the failures per client."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        commands = install_clients(directory)
        cli = [str(Path(sys.argv[1]).resolve() / "sojourn"), "--data", str(directory / "cluster")]
        environment = os.environ | {
            "NODE_PATH": str(directory / "node_modules"),
            "PYTHONPATH": str(directory / "python"),
            "REDIS_URL": f"redis://127.0.0.1:{BALANCER_PORT}",
        }

        def start(command: list[str], scope: ExitStack = stack) -> subprocess.Popen[str]:
            pipe = subprocess.PIPE
            process = scope.enter_context(subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, text=True))
            scope.callback(process.terminate)
            return process

        ports = [f"--base-port={BASE_PORT}", f"--redis-port={REDIS_PORT}", f"--operations-port={OPERATIONS_PORT}"]
        cluster = start([*cli, "up", "--regions", "eu", "--nodes", str(NODE_COUNT), *ports])
        if not any(line.startswith("Ctrl-C") for line in cluster.stdout or ()):
            sys.exit("the cluster did not start")
        (directory / "haproxy.cfg").write_text(HAPROXY_CONFIG)
        has_failed = False
        for change, arguments in CHANGES.items():
            # New clients and a new balancer spread the connections evenly over all nodes again.
            with ExitStack() as load:
                start(["haproxy", "-q", "-db", "-f", str(directory / "haproxy.cfg")], load)
                wait_until("HAProxy forwards", lambda: responds_to_ping(BALANCER_PORT))
                clients = {}
                for name, command in commands.items():
                    clients[name] = start(command, load)
                    wait_until(f"{name} is connected", lambda client=clients[name]: outcomes(client)["ok"] > 100)
                before = settle(clients)
                subprocess.run([*cli, *arguments], check=True, capture_output=True)
                for name, after in settle(clients).items():
                    counts = after - before[name]
                    total = counts.total()
                    del counts["ok"]
                    has_error_reply = any(outcome.startswith("reply") for outcome in counts)
                    has_failed |= has_error_reply
                    verdict = "FAIL" if has_error_reply else "ok  "
                    print(f"{verdict} {change}, {name}: {counts.total()} of {total} failed", dict(counts), flush=True)
            if change == "drain":
                subprocess.run([*cli, *arguments, "--undo"], check=True, capture_output=True)
        return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
