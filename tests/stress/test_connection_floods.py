"""Thousands of clients each send most of a large request, to a node with the smallest recommended memory budget."""

import resource
import socket
from contextlib import ExitStack, suppress

import pytest

from tests.stress.health import peak_memory_mib, staying_healthy
from tests.stress.load import Load
from tests.support.cluster import Cluster

MEMORY_MIB = 256
CONNECTIONS = 5_000
BODY_BYTES = 60_000
HEADS = {
    "redis": "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${length}\r\n",
    "http": "POST /sojourn.session.v1.SessionService/Get HTTP/1.1\r\nHost: localhost\r\n"
    "Authorization: Bearer {key}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n",
}


@pytest.mark.parametrize("protocol", HEADS)
def test_connections_stay_within_the_memory_budget(binaries, tmp_path, protocol):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with Cluster(binaries, tmp_path, eu=1) as cluster, ExitStack() as flood:
        (node,) = cluster.start(f'engine.cache_bytes_max = "{MEMORY_MIB}MiB"').nodes
        site = Load(cluster, protocol)
        site.log_in()
        address = ("127.0.0.1", node.redis_port if protocol == "redis" else node.api_port)
        request = HEADS[protocol].format(key=cluster.api_key, length=BODY_BYTES + 1).encode() + bytes(BODY_BYTES)
        with staying_healthy([node]):
            for _ in range(CONNECTIONS):
                with suppress(ConnectionError):
                    flood.enter_context(socket.create_connection(address)).sendall(request)
            assert site.run(2, 100, workers=30, logouts=True).failures() == {}
        assert peak_memory_mib(node) < MEMORY_MIB
