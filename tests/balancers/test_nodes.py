"""Load balancers in front of a cluster. Requests must continue while nodes stop, in another region if necessary."""

from contextlib import ExitStack

import pytest

from tests.balancers.callers import Caller, GrpcCaller, RedisCaller, serving_node
from tests.balancers.shipped import GRPC_PORT, PATIENCE_S, REDIS_PORT, Application, start_balancer
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.resp import Client

NODES = ["haproxy/haproxy.cfg", "envoy/nodes.yaml", "nginx/nodes.conf"]
# Enough consecutive connections that a load balancer would have chosen each of three nodes.
CONNECTIONS = 40


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=3, us=3) as cluster:
        cluster.up().settle()
        yield cluster


@pytest.fixture
def servers(cluster):
    """The actual ports of each node, by their numbers in the configuration files."""
    return {
        it.name: {"7001": it.grpc_port, "7081": it.operations_port, REDIS_PORT: it.redis_port} for it in cluster.nodes
    }


def wait_until_spread(cluster: Cluster, port: int, nodes: set[str]) -> None:
    def is_spread() -> bool:
        with ExitStack() as stack:
            connections = [stack.enter_context(Client(port, timeout=10)) for _ in range(CONNECTIONS)]
            return {serving_node(connection, cluster) for connection in connections} == nodes

    wait_until(f"Redis connections reach exactly {sorted(nodes)}", is_spread, timeout=PATIENCE_S, ignore=(OSError,))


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
    wait_until_spread(cluster, start_balancer(stack, file, servers, tmp_path)[REDIS_PORT], {"eu-2", "eu-3"})


def test_requests_continue_while_a_region_stops(cluster, servers, stack, tmp_path):
    left = {"eu-1", "eu-2", "eu-3"}
    callers = {}
    for file in NODES:
        ports = start_balancer(stack, file, servers, tmp_path)
        wait_until_spread(cluster, ports[REDIS_PORT], left)
        callers[f"Redis through {file}"] = RedisCaller(cluster, ports[REDIS_PORT])
        callers[f"gRPC through {file}"] = GrpcCaller(cluster, ports[GRPC_PORT])
    for caller in callers.values():
        caller.start()
        stack.callback(caller.stop)
    for how, name in [("stop", "eu-1"), ("kill", "eu-2"), ("stop", "eu-3")]:
        for kind, caller in callers.items():
            follow(kind, caller, left)
        for caller in callers.values():
            if isinstance(caller, RedisCaller):
                caller.may_be_interrupted = True
        cluster.cli("node", how, name)
        left.remove(name)
    for kind, caller in callers.items():
        follow(kind, caller, {"us-1"})
