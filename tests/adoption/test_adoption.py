"""What nodes do for sessions that they do not have: adoptions from a previous store, and logouts during a partition."""

import json
import os
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.protos import DIRECTORY, SESSIONS
from tests.support.provider import running_provider
from tests.support.web import call_api, fetch

HOUR_MS = 3_600_000
SWITCHED_AT_MS = int(time.time() * 1000) - HOUR_MS
REVOKED = "SESSION_REVOKED"


class Api:
    """One node's HTTP port."""

    def __init__(self, cluster, node, namespace=NAMESPACE):
        self.cluster = cluster
        self.node = node
        self.namespace = namespace

    def within(self, namespace):
        return Api(self.cluster, self.node, namespace)

    def attempt(self, method, service=SESSIONS, **fields):
        """Returns the response, or the error's reason and metadata."""
        request = {"namespace": self.namespace, **fields}
        response = call_api(self.node.api_port, self.cluster.api_key, f"{service}/{method}", request)
        body = json.loads(response.body)
        return body if response.status == 200 else {"error": body}

    def call(self, method, service=SESSIONS, **fields):
        response = self.attempt(method, service, **fields)
        assert "error" not in response
        return response

    def adopt(self, session_id, user, switched_at_ms=SWITCHED_AT_MS, **attributes):
        request = {"adoptedSessionId": session_id, "switchedAtMs": switched_at_ms, "changes": login(user, **attributes)}
        return summarize(self.attempt("Create", **request))

    def get(self, session_id):
        return summarize(self.attempt("Get", sessionId=session_id))

    def count_sessions(self, user):
        return len(self.call("ListSessions", DIRECTORY, principal=user).get("sessions", []))


def login(user, **attributes):
    return {"setAuth": {"principal": user, "level": 1}, **texts(**attributes)}


def texts(**attributes):
    return {"setAttributes": {name: {"text": text} for name, text in attributes.items()}}


def summarize(response):
    """Returns the session's attributes, or the error's reason."""
    if "error" in response:
        return response["error"]["reason"]
    return {name: value["text"] for name, value in response["session"].get("attributes", {}).items()}


def new_id():
    return secrets.token_urlsafe(24)


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    # With five nodes, two of them must forward each request.
    with running_provider(directory) as provider, Cluster(binaries, directory, eu=5, us=1) as cluster:
        yield cluster.start(f"api.adopted_ids_allowed = true\n{provider}", with_wan=True)


@pytest.fixture
def nodes(cluster):
    return [Api(cluster, node) for node in cluster.nodes]


def wait_until_all_show(nodes, session_id, expected):
    wait_until(f"all nodes show {expected}", lambda: all(node.get(session_id) == expected for node in nodes))


def test_parallel_adoptions_create_one_session(cluster, nodes):
    session_id = new_id()
    with ThreadPoolExecutor(len(nodes)) as pool:
        results = list(pool.map(lambda node: node.adopt(session_id, "ada", cart="fig"), nodes))
    assert results == [{"cart": "fig"}] * len(nodes)
    nodes[0].call("Update", sessionId=session_id, changes=texts(cart="plum"))
    wait_until_all_show(nodes, session_id, {"cart": "plum"})
    cluster.settle()
    for node in nodes:
        assert (node.adopt(session_id, "ada", cart="fig"), node.count_sessions("ada")) == ({"cart": "plum"}, 1)


def test_adoption_is_visible_where_a_miss_was_cached(nodes):
    for node in nodes[:-1]:
        session_id = new_id()
        assert [node.get(session_id), nodes[-1].get(session_id)] == ["SESSION_NOT_FOUND"] * 2
        assert [node.adopt(session_id, "amy"), nodes[-1].get(session_id)] == [{}, {}]


@pytest.mark.parametrize(
    ("method", "fields", "reason"),
    [("Revoke", {"reason": "logout"}, REVOKED), ("Rotate", {"graceMs": 0}, "SESSION_ROTATED")],
)
def test_ended_id_is_not_adopted_again(nodes, method, fields, reason):
    session_id = new_id()
    assert nodes[0].adopt(session_id, "bob") == {}
    nodes[0].call(method, sessionId=session_id, options={"consistency": "CONSISTENCY_ALL"}, **fields)
    assert {node.adopt(session_id, "bob") for node in nodes} == {reason}


def test_global_logout_covers_later_adoptions_but_not_later_logins(nodes):
    kept = new_id()
    nodes[0].adopt(kept, "cy")
    nodes[0].call("EndAllSessions", DIRECTORY, principal="cy", keepSessionId=kept, wait={"all": True})
    fresh = nodes[0].call("Create", changes=login("cy"))["sessionId"]
    assert {node.adopt(new_id(), "cy") for node in nodes} == {REVOKED}
    assert [nodes[0].get(kept), nodes[0].get(fresh), nodes[0].count_sessions("cy")] == [{}, {}, 2]


def test_oidc_logout_covers_later_adoptions_even_if_it_precedes_the_switch(nodes):
    us = nodes[-1]
    token = fetch(int(os.environ["PROVIDER_URL"].rsplit(":", 1)[1]), "/logout-token/ended").body
    form = [("Content-Type", "application/x-www-form-urlencoded")]
    assert fetch(us.node.api_port, "/oidc/sso/backchannel-logout", form, b"logout_token=" + token).status == 200
    now_ms = int(time.time() * 1000)
    assert us.adopt(new_id(), "dee", now_ms, oidc_sid="ended") == REVOKED
    assert us.adopt(new_id(), "dee", now_ms, oidc_sid="other") == {"oidc_sid": "other"}


def test_adoption_ends_before_tombstones_expire(nodes):
    switched_at_ms = SWITCHED_AT_MS - 12 * HOUR_MS
    error = nodes[0].attempt("Create", adoptedSessionId=new_id(), switchedAtMs=switched_at_ms)["error"]
    assert (error["reason"], error["metadata"]) == ("SESSION_NOT_FOUND", {"adoption_ended_at_ms": str(SWITCHED_AT_MS)})
    assert nodes[0].adopt("", "eve") == "INVALID_FIELD"


@pytest.mark.parametrize("flags", [[], ["--refuse"]], ids=["evict", "refuse"])
def test_session_limit_applies_to_adoptions(cluster, nodes, flags):
    us = nodes[-1].within(f"limited{len(flags)}")
    cluster.cli("policy", "set", us.namespace, "--sessions-max", "1", "--consistency", "all", *flags)
    first = new_id()
    us.adopt(first, "fay")
    large = "x" * 200_000
    assert [us.adopt(new_id(), "fay", a=large, b=large), us.get(first)] == ["LIMIT_EXCEEDED", {}]
    assert [us.adopt(new_id(), "fay"), us.get(first)] == ([REVOKED, {}] if flags else [{}, REVOKED])


def test_short_ids_fit_40_characters_at_every_node(nodes):
    session_id = nodes[0].call("Create", shortId=True)["sessionId"]
    assert len(session_id) == 23
    for node in nodes:
        previous = session_id
        options = {"consistency": "CONSISTENCY_ALL"}
        session_id = node.call("Rotate", sessionId=previous, graceMs=0, shortId=True, options=options)["sessionId"]
        assert [len(session_id), node.get(session_id), node.get(previous)] == [40, {}, "SESSION_ROTATED"]


def test_forged_id_ends_nothing_while_replicas_are_reachable(nodes):
    us = nodes[-1]
    session_id = us.call("Create")["sessionId"]
    assert summarize(us.attempt("Revoke", sessionId=f"{session_id}~{'A' * 22}", reason="logout")) == "SESSION_NOT_FOUND"
    assert us.get(session_id) == {}


def test_partition_undoes_no_logout_and_no_write(cluster, nodes):
    eu = nodes[0]
    us = nodes[-1]
    changed, revoked, of_user, of_namespace = (new_id() for _ in range(4))
    shared = us.call("Create", options={"consistency": "CONSISTENCY_ALL"})["sessionId"]
    redis_key = f"sess:{new_id()}"
    with cluster.wan.partitioned(), us.node.connect() as redis:
        eu.adopt(changed, "gil", cart="fig", coupon="once")
        eu.call("Update", sessionId=changed, changes={**texts(cart="plum"), "removeAttributes": ["coupon"]})
        eu.adopt(revoked, "gil")
        eu.call("Revoke", sessionId=revoked, reason="logout")
        eu.call("EndAllSessions", DIRECTORY, principal="hal")
        eu.within("emptied").call("EndNamespace", DIRECTORY)
        # The other region still finds these sessions in its copy of the previous store.
        assert us.adopt(changed, "gil", cart="fig", coupon="once") == {"cart": "fig", "coupon": "once"}
        assert us.adopt(revoked, "gil") == us.adopt(of_user, "hal") == {}
        assert us.within("emptied").adopt(of_namespace, "ivy") == {}

        stranded = [
            us.call("Create")["sessionId"],
            us.call("Create", changes=login("jo"))["sessionId"],
            us.call("Rotate", sessionId=shared, changes=login("jo"))["sessionId"],
        ]
        for session_id in stranded:
            assert eu.get(session_id) == "NOT_YET"
            receipt = eu.call("Revoke", sessionId=session_id, reason="logout", wait={"regions": ["eu"]})["receipt"]
            assert [region["region"] for region in receipt["regions"] if region.get("applied")] == ["eu"]
            assert [eu.get(session_id), us.get(session_id)] == [REVOKED, {}]
        redis.pipeline([("SET", redis_key, '{"cookie":{},"passport":{"user":"jo"}}', "EX", 600)])
        assert redis.pipeline([("EXISTS", redis_key)]) == [1]
        eu.within("redis").call("Revoke", sessionId=redis_key, reason="logout")

    wait_until_all_show(nodes, changed, {"cart": "plum"})
    for session_id in [revoked, of_user, *stranded]:
        wait_until_all_show(nodes, session_id, REVOKED)
    wait_until_all_show([node.within("emptied") for node in nodes], of_namespace, REVOKED)
    with us.node.connect() as redis:
        wait_until("the Redis key is logged out", lambda: redis.pipeline([("EXISTS", redis_key)]) == [0])
    cluster.settle()
