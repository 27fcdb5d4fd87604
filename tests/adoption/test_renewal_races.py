"""What the packages need from the nodes to order a renewal against a concurrent write."""

import base64
import hashlib
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import permutations

from tests.adoption.api import REVOKED, SWITCHED_AT_MS, Api, login, new_id, summarize, wait_until_all_show
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.processes import run_combined
from tests.support.wan import Wan

ALL = {"consistency": "CONSISTENCY_ALL"}
ROUNDS = 15


def concurrently(*requests):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda request: request(), requests))


def test_renewal_cannot_undo_a_role_change(nodes):
    admin, demoted = ({"setAuth": {"principal": "demoted", "roles": roles}} for roles in [["admin"], []])
    session_id = nodes[0].call("Create", changes=admin)["sessionId"]
    nodes[0].call("Update", sessionId=session_id, changes=demoted, options=ALL)
    for node in nodes:
        renewal = {"sessionId": session_id, "sameLogin": True, "options": ALL}
        assert summarize(node.attempt("Rotate", changes=admin, **renewal)) == "NOT_AS_EXPECTED"
        session_id = node.call("Rotate", changes=demoted, **renewal)["sessionId"]


def test_one_of_two_revocations_of_an_unknown_id_reports_the_other(nodes):
    def loses(node, session_id, reason):
        return lambda: node.attempt("Revoke", sessionId=session_id, reason=reason).get("reason", reason) != reason

    for number in range(ROUNDS):
        session_id = new_id()
        assert any(
            concurrently(loses(nodes[number % 5], session_id, "renewed"), loses(nodes[-1], session_id, "logout"))
        )


def test_revocation_that_races_with_an_adoption_ends_it(nodes):
    def race(node, session_id):
        _, logout = concurrently(
            lambda: node.adopt(session_id, "racing"),
            lambda: node.attempt("Revoke", sessionId=session_id, reason="logout"),
        )
        assert "error" not in logout or summarize(logout) == "SESSION_NOT_FOUND"
        wait_until_all_show(nodes, session_id, REVOKED)

    for number in range(ROUNDS):
        race(nodes[number % len(nodes)], new_id())


def test_no_replica_accepts_an_id_that_a_read_at_all_reported_as_replaced(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1, us=1, ap=1))
    cluster.configure("")
    slow_link = stack.enter_context(closing(Wan(one_way_seconds=0.3)))
    reader, writer, lagging = (Api(cluster, node) for node in cluster.nodes)
    for node, peer in permutations([writer.node, lagging.node]):
        route = f'node.routes.{peer.region}.{peer.name} = "127.0.0.1:{slow_link.route(peer.grpc_port)}"\n'
        node.config.write_text(node.config.read_text() + route)
    for node in cluster.nodes:
        node.start(binaries)
    cluster.settle()
    session_id = reader.call("Create", options=ALL)["sessionId"]
    writer.call("Rotate", sessionId=session_id, graceMs=0)
    assert summarize(reader.attempt("Get", sessionId=session_id, options=ALL)) == "SESSION_ROTATED"
    assert lagging.get(session_id) == "SESSION_ROTATED"


def test_adoption_under_a_generated_id_is_listed_everywhere(nodes):
    for count, node in enumerate(nodes, 1):
        adoption = {"switchedAtMs": SWITCHED_AT_MS, "loginProof": node.prove("generated")}
        created = node.call("Create", **adoption, changes=login("generated"), options=ALL)
        assert {it.count_sessions("generated") for it in nodes} == {count}
        assert nodes[0].get(created["sessionId"]) == {}


def test_read_with_a_touch_reports_that_an_expired_id_is_taken(nodes):
    session_id = nodes[0].call("Create", idleTimeoutMs=1_000)["sessionId"]
    wait_until_all_show(nodes, session_id, "SESSION_NOT_FOUND")
    for node in nodes:
        error = node.attempt("Get", sessionId=session_id, options={"touch": True})["error"]
        assert int(error["metadata"]["id_taken_until_ms"]) > time.time() * 1000


def test_cli_revokes_a_django_key_before_its_adoption(cluster, nodes):
    key = secrets.token_hex(16)
    session_id = base64.urlsafe_b64encode(hashlib.sha256(key.encode()).digest()).decode()[:23]
    revoke = [*cluster.command, "session", "revoke", key, "--namespace", NAMESPACE]
    assert "pass --django" in run_combined(*revoke, status=None)
    run_combined(*revoke, "--django", status=None)
    wait_until("the key is revoked", lambda: nodes[0].get(session_id) == REVOKED)
    assert nodes[-1].adopt(session_id, "django") == REVOKED
