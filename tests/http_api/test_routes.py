"""What the HTTP port tells clients about routing."""

import json

import pytest

from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.web import fetch

CREATE = "/sojourn.session.v1.SessionService/Create"


@pytest.fixture(scope="module")
def regions(binaries, directory):
    """Only eu has more nodes than replicas. eu-3 advertises no URL, and eu-4 an explicit one."""
    with Cluster(binaries, directory / "regions", eu=4, us=1) as cluster:
        cluster.configure()
        for node, url in zip(cluster.nodes[2:4], ["none", "https://{name}.{region}.example"], strict=True):
            node.config.write_text(f'{node.config.read_text()}http.advertise = "{url}"\n')
        for node in cluster.nodes:
            node.start(binaries)
        for node in cluster.nodes:
            node.wait_until_ready()
        cluster.settle()
        yield cluster


def send(cluster, node, path, *headers):
    headers = [("Authorization", f"Bearer {cluster.api_key}"), ("Content-Type", "application/json"), *headers]
    return fetch(node.api_port, path, headers, b'{"namespace": "shop"}' if path == CREATE else None)


def routes(cluster, node):
    return json.loads(send(cluster, node, "/routes").body)


def urls(cluster, node):
    return {listed["name"]: listed["url"] for listed in routes(cluster, node)["nodes"]}


def test_routes_list_the_advertised_nodes_of_the_region(regions):
    first, second, *_ = regions.nodes
    expected = {node.name: f"http://127.0.0.1:{node.api_port}" for node in (first, second)}
    wait_until("all are listed", lambda: urls(regions, first) == {**expected, "eu-4": "https://eu-4.eu.example"})
    wait_until("the nodes agree", lambda: routes(regions, first) == routes(regions, second))
    assert {len(replicas) for replicas in routes(regions, first)["partitions"]} == {2, 3}
    assert int(send(regions, first, CREATE).headers["Sojourn-Routes"]) == routes(regions, first)["epoch"]


def test_a_region_that_forwards_nothing_announces_no_routes(regions):
    node = regions.node_in("us")
    assert "Sojourn-Routes" not in send(regions, node, CREATE).headers
    assert routes(regions, node)["nodes"] == routes(regions, node)["partitions"] == []


def test_without_a_key_a_node_reveals_only_its_id(regions):
    node = regions.nodes[0]
    assert fetch(node.api_port, "/routes").status == 401
    assert "Sojourn-Routes" not in fetch(node.api_port, CREATE, body=b"{}").headers
    (listed,) = (listed for listed in routes(regions, node)["nodes"] if listed["name"] == node.name)
    assert json.loads(fetch(node.api_port, "/routes/node").body) == {"id": listed["id"]}


def test_a_request_for_another_node_is_rejected(regions):
    first, second, *_ = regions.nodes
    for_first = ("Sojourn-Node", json.loads(fetch(first.api_port, "/routes/node").body)["id"])
    created = second.metric("sojourn_call_duration_seconds_count", "create")
    assert [send(regions, node, CREATE, for_first).status for node in (first, second)] == [200, 421]
    assert second.metric("sojourn_call_duration_seconds_count", "create") == created


def test_hanging_and_drained_nodes_are_not_listed(regions):
    first, second, *_ = regions.nodes
    with second.frozen():
        wait_until("it is not listed", lambda: second.name not in urls(regions, first))
    wait_until("it is listed again", lambda: second.name in urls(regions, first))
    regions.settle()
    epoch = routes(regions, first)["epoch"]
    regions.cli("node", "drain", second.name, "--yes")
    wait_until("it fails its check", lambda: fetch(second.api_port, "/routes/node").status == 503)
    assert second.name not in urls(regions, first)
    assert routes(regions, first)["epoch"] > epoch
