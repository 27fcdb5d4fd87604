"""Load balancers in front of a cluster. Requests must continue while nodes stop, in another region if necessary."""

import json
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.balancers.callers import Caller, GrpcCaller, HttpLoad, RedisCaller, serving_node
from tests.balancers.shipped import API_PORT, GRPC_PORT, PATIENCE_S, REDIS_PORT, Application, start_balancer
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.node_package import install_package
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.protos import SESSIONS
from tests.support.resp import Client
from tests.support.web import call_api

NODES = ["haproxy/haproxy.cfg", "envoy/nodes.yaml", "nginx/nodes.conf"]
# Enough consecutive connections that a load balancer would have chosen each of three nodes.
CONNECTIONS = 40


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=3, us=3) as cluster:
        # The last node of a region keeps serving, so that the callers move at each of the three steps.
        cluster.up(config="http.tls = true\nreplication.minority = 'serve'").settle()
        yield cluster


@pytest.fixture
def servers(cluster):
    """The actual ports of each node, by their numbers in the configuration files."""
    return {
        it.name: {"7001": it.grpc_port, "7081": it.operations_port, REDIS_PORT: it.redis_port, API_PORT: it.api_port}
        for it in cluster.nodes
    }


def wait_until_spread(cluster: Cluster, port: int, nodes: set[str]) -> None:
    def is_spread() -> bool:
        with ExitStack() as stack:
            connections = [stack.enter_context(Client(port, timeout=10)) for _ in range(CONNECTIONS)]
            return {serving_node(connection, cluster) for connection in connections} == nodes

    wait_until(f"Redis connections reach exactly {sorted(nodes)}", is_spread, timeout=PATIENCE_S, ignore=(OSError,))


def wait_until_http_is_spread(cluster: Cluster, port: int, nodes: set[str]) -> None:
    tls = cluster.tls_context()

    def replica_at(port: int) -> object:
        response = call_api(port, cluster.api_key, f"{SESSIONS}/Create", {"namespace": "shop"}, tls)
        return json.loads(response.body)["replicaId"]

    expected = {replica_at(node.api_port) for node in cluster.nodes if node.name in nodes}
    assert len(expected) == len(nodes)
    wait_until(
        f"HTTP connections reach exactly {sorted(nodes)}",
        lambda: {replica_at(port) for _ in range(CONNECTIONS // 2)} == expected,
        timeout=PATIENCE_S,
        ignore=(OSError,),
    )


def check_grpc_with_api_key(cluster: Cluster, port: int) -> None:
    grpcurl = [tools.conda("grpcurl=1.9.3") / "grpcurl", "-cacert", cluster.certificates / "ca.pem"]
    request = ["-H", f"Authorization: Bearer {cluster.api_key}", "-d", '{"namespace": "shop"}']
    assert "sessionId" in run(*grpcurl, *request, f"127.0.0.1:{port}", f"{SESSIONS}/Create")


def follow(name: str, caller: Caller, nodes: set[str]) -> None:
    """Waits until one of these nodes serves the caller. No request may fail."""
    before = caller.calls

    def is_there() -> bool:
        assert not caller.failure, f"{name}: {caller.failure}"
        return caller.calls > before + 5 and caller.node in nodes

    wait_until(f"{name} is served by {sorted(nodes)}", is_there, timeout=PATIENCE_S)


@pytest.mark.parametrize("file", [file for file in NODES if not file.startswith("nginx")])
def test_node_with_an_open_port_and_a_failing_health_check_is_avoided(cluster, servers, stack, tmp_path, file):
    not_ready = Application("not ready", status=503)
    stack.callback(not_ready.stop)
    servers["eu-1"]["7081"] = not_ready.server_port
    ports = start_balancer(stack, file, servers, tmp_path)
    wait_until_spread(cluster, ports[REDIS_PORT], {"eu-2", "eu-3"})
    wait_until_http_is_spread(cluster, ports[API_PORT], {"eu-2", "eu-3"})


def test_requests_continue_while_a_region_stops(cluster, servers, stack, tmp_path):
    left = {"eu-1", "eu-2", "eu-3"}
    callers = {}
    loads = []
    script = shutil.copy(Path(__file__).with_name("load.mjs"), install_package(tmp_path))
    for file in NODES:
        ports = start_balancer(stack, file, servers, tmp_path)
        wait_until_spread(cluster, ports[REDIS_PORT], left)
        wait_until_http_is_spread(cluster, ports[API_PORT], left)
        check_grpc_with_api_key(cluster, ports[API_PORT])
        loads.append(HttpLoad(stack, script, cluster, f"HTTP through {file}", ports[API_PORT]))
        callers[f"Redis through {file}"] = RedisCaller(cluster, ports[REDIS_PORT])
        callers[f"gRPC through {file}"] = GrpcCaller(cluster, ports[GRPC_PORT])
    for caller in callers.values():
        caller.start()
        stack.callback(caller.stop)
    for how, name in [("stop", "eu-1"), ("kill", "eu-2"), ("stop", "eu-3")]:
        for kind, caller in callers.items():
            follow(kind, caller, left)
        for load in loads:
            load.wait_for_progress()
        for caller in callers.values():
            if isinstance(caller, RedisCaller):
                caller.may_be_interrupted = True
        cluster.cli("node", how, name)
        left.remove(name)
    for kind, caller in callers.items():
        follow(kind, caller, {"us-1"})
    for load in loads:
        load.wait_for_progress()
