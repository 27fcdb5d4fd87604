"""A node that replicates nothing must not make a session look unknown (G4)."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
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
        peers = len(region.cluster.nodes) - 1
        wait_until("all links open", lambda: node.metric("sojourn_peer_connected") == peers, ignore=(OSError,))
    region.cluster.settle()


@pytest.fixture(params=[{"eu": 3}, {"eu": 5}, {"eu": 5, "us": 1}], ids=["3_nodes", "5_nodes", "other_region_down"])
def region(request: pytest.FixtureRequest, binaries: Path, tmp_path: Path) -> Iterator[Region]:
    region = Region(Cluster(binaries, tmp_path, **request.param))
    with private_network(region.hosts), region.cluster:
        region.start(FAIL_CLOSED + "api.adopted_ids_allowed = true\n", with_control=False)
        give_target_only_inbound_links(region)
        yield region


def call(region: Region, node: Node, method: str, **fields: object) -> Any:
    path = f"sojourn.session.v1.SessionService/{method}"
    request = {"namespace": NAMESPACE, **fields}
    return json.loads(call_api(node.api_port, region.cluster.api_key, path, request, None).body)


def switch_options(is_switch: bool) -> dict[str, int]:
    return {"switchedAtMs": int(time.time() * 1_000) - 60_000} if is_switch else {}


@pytest.mark.parametrize("is_switch", [False, True], ids=["create", "switch"])
def test_generated_id_is_not_issued_without_a_second_copy(region: Region, is_switch: bool) -> None:
    options = {**switch_options(is_switch), "loginProof": "none" if is_switch else ""}
    with region.other_regions_down(), inbound_connections_cut(region.target, region.others):
        assert call(region, region.target.node, "Create", **options).get("reason") == "NOT_READY"


@pytest.mark.parametrize("is_switch", [False, True], ids=["create", "switch"])
def test_evicted_node_neither_confirms_nor_denies_a_session_that_only_it_has(region: Region, is_switch: bool) -> None:
    evicted = region.target.node
    other = region.others[0].node

    def adopt(session_id: str) -> Any:
        return call(region, evicted, "Create", adoptedSessionId=session_id, **switch_options(is_switch)).get("reason")

    # The node now replicates nothing, but can still forward requests.
    with region.other_regions_down(), inbound_connections_cut(region.target, region.others):
        # Of five nodes, it stores only some sessions itself. It would become unready during sequential requests.
        ids = [f"generated-by-a-framework-{index}" for index in range(16)]
        with ThreadPoolExecutor(len(ids)) as pool:
            reasons = list(pool.map(adopt, ids))
        assert set(reasons) - {None} == {"TIMED_OUT"}
        for confirmed_id in (it for it, reason in zip(ids, reasons, strict=True) if reason is None):
            assert "session" in call(region, other, "Get", sessionId=confirmed_id)
        session_id = ids[reasons.index("TIMED_OUT")]

        def is_read_rejected() -> bool:
            reason = call(region, evicted, "Get", sessionId=session_id).get("reason")
            assert reason != "SESSION_NOT_FOUND"
            return reason is not None

        wait_until("the node stops serving the session", is_read_rejected)
    region.cluster.settle()
    assert "session" in call(region, other, "Get", sessionId=session_id)
