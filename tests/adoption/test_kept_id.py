"""A global logout keeps the caller's ID, and not those that a copy of its cookie has obtained for the same record."""

from tests.adoption.api import REVOKED, login
from tests.support.protos import DIRECTORY

ROTATED = "SESSION_ROTATED"


def renew(node, session_id, user=None, times=1):
    for _ in range(times):
        changes = login(user) if user else {}
        session_id = node.call("Rotate", sessionId=session_id, graceMs=0, changes=changes)["sessionId"]
    return session_id


def keep(node, session_id, user):
    node.call("EndAllSessions", DIRECTORY, principal=user, keepSessionId=session_id)


def test_copy_ends_however_it_was_renewed(cluster, nodes):
    eu = nodes[0]
    us = nodes[-1]
    users = ["concurrent", "often", "healed", "superseding"]
    shared = {user: eu.call("Create", changes=login(user))["sessionId"] for user in users}
    cluster.settle()
    with cluster.wan.partitioned():
        owners = {user: renew(eu, shared[user], user) for user in users}
        copies = {user: renew(us, shared[user], user, times=10 if user == "often" else 1) for user in users}
        for user in ["concurrent", "often"]:
            keep(eu, owners[user], user)
    cluster.settle()
    assert us.get(copies["healed"]) == {}
    with cluster.wan.partitioned():
        for user in ["healed", "superseding"]:
            keep(eu, owners[user], user)
        copies["superseding"] = renew(us, copies["superseding"], "superseding")
    cluster.settle()
    for node in nodes:
        assert {node.get(copies[user]) for user in users} <= {ROTATED, REVOKED}
        assert [node.get(owners[user]) for user in users[:3]] == [{}] * 3
    assert "error" in us.attempt("Rotate", sessionId=copies["healed"], changes=login("healed"))


def test_kept_id_can_be_renewed_any_number_of_times(nodes):
    node = nodes[-1]
    session_id = renew(node, node.call("Create")["sessionId"], "renewing")
    keep(node, session_id, "renewing")
    assert node.get(renew(node, renew(node, session_id, times=12), "renewing")) == {}


def test_login_that_is_concurrent_with_the_logout_loses(cluster, nodes):
    eu = nodes[0]
    us = nodes[-1]
    users = ["renews later", "never renews"]
    shared = [eu.call("Create", changes=login(user))["sessionId"] for user in users]
    cluster.settle()
    with cluster.wan.partitioned():
        copies = [renew(us, *pair) for pair in zip(shared, users, strict=True)]
        for pair in zip(shared, users, strict=True):
            keep(eu, *pair)
        owner = renew(eu, shared[0], users[0])
    cluster.settle()
    assert {node.get(copy) for node in nodes for copy in copies} <= {ROTATED, REVOKED}
    assert (us.get(owner), [us.count_sessions(user) for user in users]) == ({}, [1, 0])
