"""Redis libraries in Sentinel mode, at nodes that require TLS and a password.

Each client prints the port of its node and a counter that it has incremented there, once for each line of input.
"""

import subprocess
from pathlib import Path

import pytest

from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.processes import exchange_line, running

HERE = Path(__file__).resolve().parent
PASSWORD = "sentinel-test-password"


@pytest.fixture
def cluster(binaries, tmp_path):
    password_file = tmp_path / "redis-password"
    password_file.touch(mode=0o600)
    password_file.write_text(PASSWORD)
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        yield cluster.up(config=f"[redis]\ntls = true\npassword_file = '{password_file}'\n")


@pytest.fixture(params=["ioredis", "redis-py", "phpredis"])
def client(request, cluster):
    commands = {
        "ioredis": ["node", HERE / "sentinel_client.cjs"],
        "redis-py": [tools.venv("redis==8.2.1"), HERE / "sentinel_client.py"],
        "phpredis": ["php", HERE / "sentinel_client.php"],
    }
    env = {
        "NODE_PATH": tools.npm("ioredis@5.11.1"),
        "SENTINEL_PORTS": ",".join(str(node.redis_port) for node in cluster.nodes),
        "PASSWORD": PASSWORD,
        "CA_FILE": cluster.certificates / "ca.pem",
    }
    with running(*commands[request.param], env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield process


def test_client_finds_a_node_and_moves_when_it_is_killed(cluster, client):
    first, second, _ = cluster.nodes
    assert exchange_line(client) == f"{first.redis_port} 1"
    cluster.cli("node", "kill", first.name)
    assert exchange_line(client) == f"{second.redis_port} 2"
