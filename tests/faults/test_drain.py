"""A drained node still decides which of the other two serves."""

from contextlib import suppress
from pathlib import Path

from tests.faults.network import partitioned, private_network
from tests.faults.region import Region
from tests.faults.rows import FAIL_CLOSED
from tests.support.cluster import Cluster
from tests.support.polling import wait_until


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
