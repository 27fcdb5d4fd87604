"""A session in a previous store has seen no logout, unless it proves otherwise."""

import time

import pytest

from tests.adoption.api import REVOKED, new_id, summarize, wait_until_all_show
from tests.support.protos import DIRECTORY

LOGOUTS = {
    "global": lambda node: node.call("EndAllSessions", DIRECTORY, principal="global"),
    "erasure": lambda node: node.call("ErasePrincipal", "sojourn.directory.v1.ErasureService", principal="erasure"),
    "namespace": lambda node: node.call("EndNamespace", DIRECTORY),
    "oidc": lambda node: node.log_out_at_provider("oidc"),
}


def now_ms():
    return int(time.time() * 1000)


@pytest.mark.parametrize("user", LOGOUTS)
def test_only_a_later_proof_passes_a_logout(cluster, nodes, user):
    nodes = [node.within("cleared") for node in nodes] if user == "namespace" else nodes
    earlier = nodes[0].prove(user)
    of_another_user = nodes[0].prove("")
    LOGOUTS[user](nodes[0])
    later = nodes[0].prove(user)
    cluster.settle()
    for node in nodes:
        for proof in ["", "malformed", earlier, of_another_user]:
            assert not node.check(new_id(), user, proof, oidc_sid=user)
            assert node.adopt(new_id(), user, now_ms(), proof, oidc_sid=user) == REVOKED
        session_id = new_id()
        renewal = node.check(session_id, user, later, oidc_sid=user)
        assert node.get(session_id) == "SESSION_NOT_FOUND"
        assert node.adopt(new_id(), user, now_ms(), renewal, oidc_sid=user) == {"oidc_sid": user}


def test_kept_session_needs_no_adoption(nodes):
    node = nodes[0]
    kept = new_id()
    request = {"principal": "keeper", "keepSessionId": kept, "wait": {"all": True}}
    assert summarize(node.attempt("EndAllSessions", DIRECTORY, **request)) == "SESSION_NOT_FOUND"
    for _ in range(2):
        node.call("EndAllSessions", DIRECTORY, **request, keepMayBeInPreviousStore=True)
    assert not node.check(new_id(), "keeper")
    assert node.adopt(new_id(), "keeper", proof=node.check(kept, "keeper")) == node.adopt(kept, "keeper") == {}


def test_logout_that_arrives_late_ends_adopted_and_renewed_sessions(cluster, nodes):
    nodes = [node.within("late") for node in nodes]
    us = nodes[-1]
    unproven = new_id()
    renewed = new_id()
    proof = us.prove("ada")
    with cluster.wan.partitioned():
        nodes[0].call("EndNamespace", DIRECTORY)
        assert us.adopt(unproven, "ada", now_ms()) == {}
        assert us.adopt(renewed, "ada", now_ms(), us.check(new_id(), "ada", proof)) == {}
    for session_id in [unproven, renewed]:
        wait_until_all_show(nodes, session_id, REVOKED)
    cluster.settle()
