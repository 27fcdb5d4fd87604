"""An update whose first attempt is not coordinated with the other replicas still takes effect only once."""

import base64
import json
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.http_api.test_batches import results, send
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.web import call_api


@pytest.fixture(scope="module")
def region(binaries, directory):
    with Cluster(binaries, directory / "marked", eu=3) as cluster:
        yield cluster.start()


class Page:
    """A request that has loaded a session, and saves its cart."""

    def __init__(self, cluster, changes=None, idle_ms=1_800_000, **fields):
        cluster.settle()
        self.cluster = cluster
        self.fields = {"changes": changes or cart("saved"), **fields}
        self.key = secrets.token_bytes(16)
        everywhere = {"consistency": "CONSISTENCY_ALL"}
        created = cluster.call("eu", "Create", changes=cart("loaded"), options=everywhere, idleTimeoutMs=idle_ms)
        self.id = created["sessionId"]
        self.token = created["causalToken"]

    def call(self, node, method, **fields):
        fields = {"namespace": NAMESPACE, "sessionId": self.id, **fields}
        return call_api(
            node.api_port, self.cluster.api_key, f"sojourn.session.v1.SessionService/{method}", fields, None
        )

    def update(self, attempt):
        key = base64.b64encode(f"sojourn-{attempt}:".encode() + self.key).decode()
        options = {"idempotencyKey": key, "causalToken": self.token}
        return {"namespace": NAMESPACE, "sessionId": self.id, "options": options, **self.fields}

    def save(self, node, attempt):
        return json.loads(self.call(node, "Update", **self.update(attempt)).body).get("reason", "ok")

    def overwrite(self, node):
        options = {"consistency": "CONSISTENCY_LOCAL_QUORUM"}
        assert self.call(node, "Update", changes=cart("newer"), options=options).status == 200

    def read(self, node):
        return json.loads(self.call(node, "Get").body)["session"]["attributes"]["cart"]["text"]

    def saves_without_claim(self, node, attempt="first"):
        claims = node.metric("sojourn_claimed_writes_total")
        assert self.save(node, attempt) == "ok"
        return node.metric("sojourn_claimed_writes_total") == claims

    def save_everywhere(self, node):
        # A node gets frequent leases only once a request has needed one.
        wait_until("a first attempt needs no claim", lambda: Page(self.cluster).saves_without_claim(node))
        assert self.save(node, "first") == "ok"
        wait_until("all have the write", lambda: all(self.read(it) == "saved" for it in self.cluster.nodes))


def cart(text):
    return {"setAttributes": {"cart": {"text": text}}}


def test_nodes_announce_that_they_accept_marks(region):
    assert Page(region).call(region.nodes[0], "Get").headers["Sojourn-Marked-Attempts"] == "1"


def test_retry_and_outdated_first_attempt_are_claimed(region):
    node = region.nodes[0]
    retried, outdated = Page(region), Page(region)
    outdated.overwrite(node)
    Page(region).save_everywhere(node)
    assert not retried.saves_without_claim(node, "retry")
    assert not outdated.saves_without_claim(node)


@pytest.mark.parametrize("attempt", ["retry", "first"])
def test_repeat_at_another_node_does_not_undo_a_later_write(region, attempt):
    first, second, third = region.nodes
    page = Page(region)
    page.save_everywhere(first)
    page.overwrite(third)
    assert page.save(second, attempt) == "ok"
    region.settle()
    assert page.read(second) == "newer"


@pytest.mark.parametrize("has_restarted", [False, True])
def test_retry_after_a_crash_goes_by_the_record(region, has_restarted):
    first, second, third = region.nodes
    unsent, applied, overwritten = (Page(region) for _ in range(3))
    applied.save_everywhere(first)
    overwritten.save_everywhere(first)
    overwritten.overwrite(third)
    first.kill()
    if has_restarted:
        first.restart()
    try:
        assert (unsent.save(second, "retry"), unsent.read(second)) == ("ok", "saved")
        assert (applied.save(second, "retry"), applied.read(second)) == ("ok", "saved")
        # A first attempt that had to be claimed is known to the other replicas.
        assert overwritten.save(second, "retry") in ("TIMED_OUT", "ok")
        assert overwritten.read(second) == "newer"
    finally:
        first.restart()


def test_retry_does_not_undo_a_later_write_once_version_vectors_omit_the_restarted_node(region):
    def token_bytes():
        return len(base64.b64decode(json.loads(page.call(second, "Get").body)["causalToken"]))

    first, second, _ = region.nodes
    page = Page(region)
    page.save_everywhere(first)
    page.overwrite(first)
    region.settle()
    before = token_bytes()
    first.restart()
    wait_until("the earlier process is retired", lambda: token_bytes() != before)
    region.settle()
    assert {page.save(node, "retry") for node in (first, second)} <= {"TIMED_OUT", "ok"}
    region.settle()
    assert page.read(second) == "newer"
    page.key = secrets.token_bytes(16)
    page.token = json.loads(page.call(second, "Get").body)["causalToken"]
    assert (page.save(second, "retry"), page.read(second)) == ("ok", "saved")


def test_retry_of_a_removal_without_effect_does_not_undo_a_later_write(region):
    first, second, _ = region.nodes
    wait_until("a first attempt needs no claim", lambda: Page(region).saves_without_claim(first))
    page = Page(region, {"removeAttributes": ["theme"]})
    assert page.save(first, "first") == "ok"
    later = {"setAttributes": {"theme": {"text": "dark"}}}
    assert page.call(first, "Update", changes=later, options={"consistency": "CONSISTENCY_ALL"}).status == 200
    assert page.save(second, "retry") in ("TIMED_OUT", "ok")
    assert "theme" in json.loads(page.call(second, "Get").body)["session"]["attributes"]


def retry_after_another_request_wrote_the_same_value(page):
    """Returns the session before the retry, the outcome, and the session after it."""

    def load():
        return json.loads(page.call(node, "Get").body)["session"]

    node = page.cluster.nodes[0]
    assert page.call(node, "Update", changes=cart("saved"), options={"consistency": "CONSISTENCY_ALL"}).status == 200
    return load(), page.save(node, "retry"), load()


def test_retry_that_finds_its_values_still_touches_the_session(region):
    page = Page(region, idle_ms=40_000, touch=True)
    created_at = time.time()
    wait_until("a touch is worth writing", lambda: time.time() > created_at + 2.1)
    before, outcome, after = retry_after_another_request_wrote_the_same_value(page)
    assert outcome == "ok" and int(after["lastSeenMs"]) > int(before["lastSeenMs"])


def test_retry_that_finds_its_values_still_sets_its_timeout(region):
    _, outcome, after = retry_after_another_request_wrote_the_same_value(Page(region, idleTimeoutMs=900_000))
    assert (outcome, after["idleTimeoutMs"]) == ("ok", "900000")


@pytest.mark.parametrize(("name", "expected"), [("theme", "ok"), ("cart", "TIMED_OUT")])
def test_retry_that_finds_its_values_succeeds_only_if_its_conditions_are_met(region, name, expected):
    condition = {"name": "cart", "value": {"text": "loaded"}} if name == "cart" else {"name": name}
    assert retry_after_another_request_wrote_the_same_value(Page(region, expectedHere=[condition]))[1] == expected


def test_first_attempt_that_a_frozen_node_reads_late_does_not_undo_a_later_write(region):
    first, second, third = region.nodes
    page = Page(region)
    with ThreadPoolExecutor() as pool:
        with first.frozen():
            late = pool.submit(page.save, first, "first")
            assert page.save(second, "retry") == "ok"
            page.overwrite(third)
        late.result()
    region.settle()
    page.save(first, "first")
    assert [page.read(node) for node in region.nodes] == ["newer"] * 3


def test_batched_repeats_on_five_nodes_while_another_region_is_down(binaries, tmp_path):
    def save_all(node, pages, attempt):
        lines = "\n".join(json.dumps(page.update(attempt)) for page in pages)
        assert [it["status"] for it in results(send(cluster, "Update", lines, node=node))] == [200] * len(pages)

    with Cluster(binaries, tmp_path, eu=5, us=1) as cluster:
        *nodes, remote = cluster.start().nodes
        pages = [Page(cluster) for _ in range(30)]
        remote.kill()
        # The first half makes the nodes renew their leases frequently.
        for index, page in enumerate(pages[:15]):
            page.save(nodes[index % 5], "first")
        claims = sum(node.metric("sojourn_claimed_writes_total") for node in nodes)
        for index, node in enumerate(nodes):
            save_all(node, pages[15 + index :: 5], "first")
        assert sum(node.metric("sojourn_claimed_writes_total") for node in nodes) < claims + 15
        wait_until("all have the writes", lambda: {page.read(node) for page in pages for node in nodes} == {"saved"})
        for page in pages:
            page.overwrite(nodes[0])
        for node in nodes:
            save_all(node, pages, "retry")
            save_all(node, pages, "first")
        remote.restart()
        cluster.settle()
        assert {page.read(node) for page in pages for node in cluster.nodes} == {"newer"}
