"""An evicted node forwards requests to replicas that may lack its latest sessions."""

import json
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.faults.network import inbound_blocked, inbound_connections_cut, private_network
from tests.faults.region import Region
from tests.faults.rows import FAIL_CLOSED
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.web import call_api


def give_target_only_inbound_links(region: Region) -> None:
    # A link that a lower replica ID has dialed is never replaced.
    members = json.loads(region.cluster.cli("members", "--json"))["members"]
    ids = {member["name"]: member["replica_id"] for member in members}
    *region.others, region.target = sorted(region.hosts, key=lambda host: ids[host.node.name])
    node = region.target.node
    node.stop()
    with ExitStack() as blocks:
        for host in region.others:
            blocks.enter_context(inbound_blocked(host, [region.target]))
        node.start(node.binaries)
        peers = len(region.others)
        wait_until("all links open", lambda: node.metric("sojourn_peer_connected") == peers, ignore=(OSError,))
    region.cluster.settle()


@pytest.mark.parametrize("size", [3, 5], ids="{}_nodes".format)
def test_evicted_node_does_not_deny_a_session_that_only_it_has(binaries: Path, tmp_path: Path, size: int) -> None:
    cluster = Cluster(binaries, tmp_path, eu=size)
    region = Region(cluster)

    def call(node: Node, method: str, **fields: str) -> Any:
        path = f"sojourn.session.v1.SessionService/{method}"
        return json.loads(call_api(node.api_port, cluster.api_key, path, {"namespace": NAMESPACE, **fields}, None).body)

    with private_network(region.hosts), cluster:
        region.start(FAIL_CLOSED, with_control=False)
        give_target_only_inbound_links(region)
        evicted = region.target.node
        # The node now replicates nothing, but can still forward requests.
        with inbound_connections_cut(region.target, region.others):
            session_id = call(evicted, "Create")["sessionId"]

            def is_read_rejected() -> bool:
                reason = call(evicted, "Get", sessionId=session_id).get("reason")
                assert reason != "SESSION_NOT_FOUND"
                return reason is not None

            wait_until("the node stops serving the session", is_read_rejected)
        cluster.settle()
        assert "session" in call(region.others[0].node, "Get", sessionId=session_id)
