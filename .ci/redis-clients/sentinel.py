#!/usr/bin/env python3
"""ioredis, redis-py and phpredis in Sentinel mode find a ready node, and move when it is killed.

.ci/redis-clients/sentinel.py BINARIES: BINARIES is the directory of sojourn. The nodes require TLS and a password.
Each client prints the port of its node and a counter that it has incremented there, once for each line of input.
"""

from __future__ import annotations

import os
import select
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
BASE_PORT = 25_701
PORTS = (25_751, 25_752, 25_753)
PASSWORD = "sentinel-test-password"
TIMEOUT_SECONDS = 30


def install_clients(directory: Path) -> dict[str, list[str]]:
    """Installs the libraries, and returns the command of each client."""
    npm = ["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", str(directory)]
    subprocess.run([*npm, "ioredis@5.11.1"], check=True)
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--root-user-action=ignore"]
    subprocess.run([*pip, "--target", str(directory / "python"), "redis==8.2.1"], check=True)
    return {
        "ioredis": ["node", str(HERE / "sentinel_client.cjs")],
        "redis-py": [sys.executable, str(HERE / "sentinel_client.py")],
        "phpredis": ["php", str(HERE / "sentinel_client.php")],
    }


def create_region(binaries: Path, data: Path) -> list[Path]:
    """Creates a region of three nodes, stops it, and returns their configuration files."""
    up = [str(binaries / "sojourn"), "--data", str(data), "up", "--regions", "eu", "--nodes", str(len(PORTS))]
    ports = ["--base-port", str(BASE_PORT), "--redis-port", str(PORTS[0])]
    with subprocess.Popen([*up, *ports], stdout=subprocess.PIPE, text=True) as cluster:
        if not any(line.startswith("Ctrl-C") for line in cluster.stdout or ()):
            sys.exit("the cluster did not start")
        cluster.terminate()
        cluster.communicate()
    password_file = data / "redis-password"
    password_file.touch(mode=0o600)
    password_file.write_text(PASSWORD)
    configs = sorted((data / "config").glob("eu-*.toml"))
    for config in configs:
        secured = f"[redis]\ntls = true\npassword_file = '{password_file}'\n"
        config.write_text(config.read_text().replace("[redis]\n", secured))
    return configs


def wait_until_ready(port: int, ca_file: Path) -> None:
    """Polls a node until it responds to PING."""
    context = ssl.create_default_context(cafile=ca_file)
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with (
            suppress(OSError),
            socket.create_connection(("127.0.0.1", port), timeout=1) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as stream,
        ):
            stream.sendall(f"AUTH {PASSWORD}\r\nPING\r\nQUIT\r\n".encode())
            if b"+PONG\r\n" in stream.makefile("rb"):
                return
        time.sleep(0.05)
    sys.exit(f"the node on port {port} did not become ready")


def increment(client: subprocess.Popen[bytes]) -> str:
    """Has a client increment its counter, and returns its output."""
    assert client.stdin and client.stdout
    client.stdin.write(b"\n")
    client.stdin.flush()
    readable, _, _ = select.select([client.stdout], [], [], TIMEOUT_SECONDS)
    return client.stdout.readline().decode().strip() if readable else "timed out"


def check(clients: dict[str, subprocess.Popen[bytes]], step: str, expected: str) -> bool:
    """Reports whether all clients print the expected port and count."""
    outputs = {name: increment(client) for name, client in clients.items()}
    for name, output in outputs.items():
        print(f"ok   {name} {step}" if output == expected else f"FAIL {name} {step}: {output!r}, not {expected!r}")
    return all(output == expected for output in outputs.values())


def main() -> int:
    """Runs the clients before and after a kill."""
    binaries = Path(sys.argv[1]).resolve()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        commands = install_clients(directory)
        configs = create_region(binaries, directory / "cluster")
        ca_file = next((directory / "cluster").rglob("ca.pem"))
        environment = os.environ | {
            "NODE_PATH": str(directory / "node_modules"),
            "PYTHONPATH": str(directory / "python"),
            "SENTINEL_PORTS": ",".join(map(str, PORTS)),
            "PASSWORD": PASSWORD,
            "CA_FILE": str(ca_file),
        }

        def start(command: list[str], stderr: int | None = None) -> subprocess.Popen[bytes]:
            pipe = subprocess.PIPE
            process = subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, stderr=stderr)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        nodes = [start([str(binaries / "sojournd"), "--config", str(path)], subprocess.DEVNULL) for path in configs]
        for port in PORTS:
            wait_until_ready(port, ca_file)
        clients = {name: start(command) for name, command in commands.items()}
        has_found = check(clients, "finds the first node", f"{PORTS[0]} 1")
        nodes[0].kill()
        nodes[0].wait()
        has_moved = check(clients, "moves when it is killed", f"{PORTS[1]} 2")
        return 0 if has_found and has_moved else 1


if __name__ == "__main__":
    sys.exit(main())
