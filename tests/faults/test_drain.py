"""A drained node still decides which of the other nodes serve."""

import time
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.faults.network import partitioned, private_network
from tests.faults.region import Region
from tests.faults.rows import FAIL_CLOSED
from tests.support.cluster import Cluster
from tests.support.polling import wait_until

# How long a returning node has to open its links.
CONNECT_TIMEOUT_S = 4


def test_isolated_node_stops_while_another_is_drained(binaries: Path, tmp_path: Path) -> None:
    cluster = Cluster(binaries, tmp_path, eu=3)
    region = Region(cluster)
    isolated, healthy, drained = region.nodes
    with private_network(region.hosts), cluster:
        region.start(FAIL_CLOSED, with_control=False)
        cluster.cli("node", "drain", drained.name, "--yes")
        with partitioned(region.target, region.others), healthy.connect() as client:
            wait_until("the node is evicted", lambda: healthy.metric("sojourn_peer_excluded", isolated.name))
            assert client("SET", "lock", "first", "NX") == "OK"
            with suppress(OSError), isolated.connect() as other:
                assert other("SET", "lock", "second", "NX") != "OK"
            wait_until("the isolated node is not ready", lambda: not isolated.is_ready())
        cluster.cli("node", "drain", drained.name, "--yes", "--undo")
        cluster.settle()
        with isolated.connect() as client:
            assert client("GET", "lock") == b"first"


@pytest.mark.parametrize("regions", [{"eu": 5}, {"eu": 5, "us": 3}], ids=["one_region", "other_region_down"])
def test_returning_node_gets_time_to_reach_a_drained_one(
    binaries: Path, tmp_path: Path, regions: dict[str, int]
) -> None:
    cluster = Cluster(binaries, tmp_path, **regions)
    region = Region(cluster)
    healthy, returning, *_, drained = region.nodes
    with private_network(region.hosts), cluster, ExitStack() as faults:
        region.start(FAIL_CLOSED, with_control=False)
        cluster.cli("node", "drain", drained.name, "--yes")
        faults.enter_context(region.other_regions_down())
        with returning.frozen():
            wait_until("its link closes", lambda: not healthy.metric("sojourn_peer_connected", returning.name))
            faults.enter_context(partitioned(region.hosts[1], region.hosts[-1:]))
            with healthy.connect() as client:
                assert client("SET", "lock", "first") == "OK"
            returned_at = time.monotonic()
        wait_until("the drained node is evicted", lambda: healthy.metric("sojourn_peer_excluded", drained.name))
        assert time.monotonic() - returned_at >= CONNECT_TIMEOUT_S
        returning.wait_until_ready()
        with returning.connect() as client:
            assert client("GET", "lock") == b"first"
