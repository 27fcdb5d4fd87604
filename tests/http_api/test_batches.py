"""Several calls in one request, with a line of JSON each."""

import json

import pytest

from tests.support.cluster import NAMESPACE, Cluster
from tests.support.web import fetch


@pytest.fixture(scope="module")
def region(binaries, directory):
    with Cluster(binaries, directory / "batches", eu=1) as cluster:
        yield cluster.start()


@pytest.fixture
def session(region):
    return {"namespace": NAMESPACE, "sessionId": region.call("eu", "Create")["sessionId"]}


def send(cluster, method, text, api_key=None, node=None):
    headers = [("Authorization", f"Bearer {api_key or cluster.api_key}"), ("Content-Type", "application/x-ndjson")]
    port = (node or cluster.nodes[0]).api_port
    return fetch(port, f"/sojourn.session.v1.SessionService/{method}", headers, text.encode())


def results(response):
    assert (response.status, response.headers["Content-Type"]) == (200, "application/x-ndjson")
    return sorted(map(json.loads, response.body.splitlines()), key=lambda it: it["index"])


def test_invalid_call_affects_no_other(region, session):
    lines = [json.dumps(session), "", "{", json.dumps({**session, "sesionId": 1}), json.dumps(session), ""]
    found = results(send(region, "Get", "\ufeff" + "\r\n".join(lines)))
    assert [(it["index"], it["status"]) for it in found] == [(0, 200), (1, 400), (2, 400), (3, 200)]
    assert "sesionId" in found[2]["body"]["message"] and "session" in found[3]["body"]
    assert results(send(region, "Get", "")) == []


def test_rejected_batch_changes_nothing(region, session):
    line = json.dumps({**session, "changes": {"addCounters": {"visits": 1}}}) + "\n"
    too_long = send(region, "Update", line * 65)
    assert (too_long.status, json.loads(too_long.body)["metadata"]["limit"]) == (400, "64")
    assert send(region, "Update", line, api_key="wrong").status == 401
    assert send(region, "Revoke", json.dumps(session)).status == 415
    assert {it["status"] for it in results(send(region, "Update", line * 64))} == {200}
    (read,) = results(send(region, "Get", json.dumps(session)))
    assert read["body"]["session"]["counters"] == {"visits": "64"}
