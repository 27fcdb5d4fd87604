"""Counts the commands that real clients lose behind HAProxy while a node is restarted, drained and removed.

"Planned shutdown, drain and removal" in docs/reference/redis-compatibility.md allows two failures: a command that is in
transit when its connection closes gets no reply, and a write that is in flight while a node stops gets TRYAGAIN.
"""

from __future__ import annotations

import json
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import exchange_line, running
from tests.support.proxies import running_proxy
from tests.support.resp import responds_to_ping

HERE = Path(__file__).resolve().parent
TIMEOUT_SECONDS = 300
# The commands that each client sends before and after a change. At about 500 per second, they outlast the health check.
SETTLING_COMMANDS = 1_200
# Each client has ten connections, so a stop interrupts only a few of its writes.
INTERRUPTED_WRITES_MAX = 10
HAPROXY_CONFIG = """
defaults
  mode tcp
  timeout connect 3s
  timeout client 1m
  timeout server 1m
  option redispatch 1
listen redis
  bind 127.0.0.1:{port}
  balance leastconn
  option httpchk GET /readyz
  default-server check inter 1s fall 2 rise 2 on-marked-down shutdown-sessions
"""


def outcomes(client: subprocess.Popen[str]) -> Counter[str]:
    """Asks a client how its commands have ended so far: `ok`, `reply ERROR` or `connection ERROR`."""
    return Counter(json.loads(exchange_line(client)))


def settle(clients: dict[str, subprocess.Popen[str]]) -> dict[str, Counter[str]]:
    """Waits until every client has completed more commands, and returns their outcomes."""
    goals = {client: outcomes(client)["ok"] + SETTLING_COMMANDS for client in clients.values()}
    wait_until(
        "the clients make progress",
        lambda: all(outcomes(it)["ok"] >= goal for it, goal in goals.items()),
        timeout=TIMEOUT_SECONDS,
        interval=0.1,
    )
    return {name: outcomes(client) for name, client in clients.items()}


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=5) as cluster:
        yield cluster.up()


@pytest.fixture
def clients(cluster, stack, tmp_path):
    """New clients and a new load balancer spread the connections evenly over all nodes."""
    port = reserve_ports()
    servers = (f"  server {it.name} 127.0.0.1:{it.redis_port} port {it.operations_port}\n" for it in cluster.nodes)
    config = tmp_path / "haproxy.cfg"
    config.write_text(HAPROXY_CONFIG.format(port=port) + "".join(servers))
    stack.enter_context(running_proxy("haproxy", config, port))
    wait_until("HAProxy forwards", lambda: responds_to_ping(port))
    commands = {name: ["node", HERE / "node_changes_client.cjs", name] for name in ("node-redis", "ioredis")}
    commands["redis-py"] = [tools.venv("redis==8.2.1"), HERE / "node_changes_client.py"]
    env = {"NODE_PATH": tools.npm("redis@5.12.5", "ioredis@5.11.1"), "REDIS_URL": f"redis://127.0.0.1:{port}"}
    clients = {}
    for name, command in commands.items():
        clients[name] = stack.enter_context(running(*command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        wait_until(f"{name} is connected", lambda client=clients[name]: outcomes(client)["ok"] > 100)
    return clients


def error_replies(cluster, clients, *change):
    """Makes a change under load, prints all failures, and returns each client's error replies."""
    before = settle(clients)
    cluster.cli("node", *change)
    replies = {}
    for name, after in settle(clients).items():
        counts = after - before[name]
        total = counts.total()
        del counts["ok"]
        print(f"{name}: {counts.total()} of {total} failed", dict(counts), flush=True)
        if errors := [outcome for outcome in counts.elements() if outcome.startswith("reply")]:
            replies[name] = errors
    return replies


def test_restart_interrupts_only_writes_in_flight(cluster, clients):
    for name, replies in error_replies(cluster, clients, "restart", "eu-3").items():
        assert all(reply.startswith("reply to set: TRYAGAIN") for reply in replies), name
        assert len(replies) <= INTERRUPTED_WRITES_MAX, name


def test_drain_causes_no_error_reply(cluster, clients, stack):
    stack.callback(cluster.cli, "node", "drain", "eu-4", "--yes", "--undo")
    assert error_replies(cluster, clients, "drain", "eu-4", "--yes") == {}


def test_removal_causes_no_error_reply(cluster, clients):
    assert error_replies(cluster, clients, "remove", "eu-5", "--yes") == {}
