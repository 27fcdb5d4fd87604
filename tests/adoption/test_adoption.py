"""What nodes do for sessions that they do not have: adoptions from a previous store, and logouts during a partition."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.adoption.api import HOUR_MS, REVOKED, SWITCHED_AT_MS, login, new_id, summarize, texts, wait_until_all_show
from tests.support.polling import wait_until
from tests.support.protos import DIRECTORY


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
    us.log_out_at_provider("ended")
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


def test_logout_of_an_unknown_id_prevents_its_adoption(nodes):
    for node in nodes:
        session_id = new_id()
        node.attempt("Revoke", sessionId=session_id, reason="logout")
        wait_until_all_show(nodes, session_id, REVOKED)
        assert nodes[0].adopt(session_id, "kim") == REVOKED
    error = nodes[-1].attempt("Revoke", sessionId=new_id(), reason="logout")["error"]
    assert (error["reason"], list(error["metadata"])) == ("SESSION_NOT_FOUND", ["id_taken_until_ms"])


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
