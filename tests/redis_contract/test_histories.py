"""Commands are atomic within a region, also while nodes fail."""

import pytest

from tests.redis_contract.histories import History
from tests.redis_contract.workloads import CONTROL_WORKLOADS, WORKLOADS, Factories
from tests.support.cluster import Cluster


def check_without_faults(ports: list[int], factories: Factories = WORKLOADS) -> None:
    history = History(ports, timeout=30, factories=factories)
    history.record(lambda: history.advance(8))
    print(history.check())
    assert not history.unknown_outcomes(), f"errors without a fault: {history.unknown_outcomes()}"


def test_redis_itself_satisfies_the_invariants(control_port: int) -> None:
    check_without_faults([control_port], CONTROL_WORKLOADS)


@pytest.mark.parametrize("cluster", ["five_nodes", "one_node"], indirect=True)
def test_healthy_nodes(cluster: Cluster) -> None:
    check_without_faults([node.redis_port for node in cluster.nodes])


@pytest.mark.parametrize("cluster", ["five_nodes"], indirect=True)
def test_killed_nodes(cluster: Cluster) -> None:
    history = History([node.redis_port for node in cluster.nodes], timeout=30)

    def scenario() -> None:
        for node in cluster.nodes:
            # The fraction moves the kill to another workload each time.
            history.advance(1.2)
            node.kill()
            history.avoid(node.redis_port)
            history.advance(1)
            node.restart()
            history.avoid(None)
        history.advance(1)

    history.record(scenario)
    cluster.settle()
    print(history.check())


@pytest.mark.parametrize("cluster", ["five_nodes"], indirect=True)
def test_frozen_nodes(cluster: Cluster) -> None:
    # Workers that wait for the frozen node have to give up, or the history would not advance.
    history = History([node.redis_port for node in cluster.nodes], timeout=1.5)

    def scenario() -> None:
        # The short freezes end while requests still wait for the node; the long ones outlast its ownership.
        for node, cycles in zip(cluster.nodes, (1, 0.05, 0.1, 1), strict=False):
            history.advance(1.2)
            with node.frozen():
                history.avoid(node.redis_port)
                history.advance(cycles)
            history.avoid(None)
        history.advance(1)

    history.record(scenario)
    cluster.settle()
    print(history.check())
