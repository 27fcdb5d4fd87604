"""A session belongs to its last user until another logs in."""

import json

import pytest

from tests.erasure.markers import CONFIG, DIRECTORY, ERASURES, SESSIONS, Api, markers
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.processes import run_combined

SPRING_KEY = "spring:session:sessions:0b6f3f0e-5a55-4c0e-9d0c-3c1d1b0f7a11"


@pytest.fixture(scope="module")
def api(binaries, directory):
    with Cluster(binaries, directory, eu=1) as cluster:
        yield Api(cluster.start(f'{CONFIG}redis.namespace = "{NAMESPACE}"'), cluster.nodes[0])


def set_login(api, session, **login):
    api.call(f"{SESSIONS}/Update", sessionId=session, changes={"setAuth": login})


def endings(api, cursors):
    return [(it.revoked.reason, it.principal) for it in api.replay(cursors) if it.HasField("revoked")]


def test_only_an_erasure_ends_a_session_that_its_user_has_left(api):
    left, handed_over = api.log_in("ada"), api.log_in("ada", "bob")
    for session in (left, handed_over):
        set_login(api, session)
    cursors = api.cursors()
    set_login(api, left, methods=["guest"])
    set_login(api, handed_over, principal="name-of-bob")
    api.call(f"{DIRECTORY}/EndAllSessions", principal="name-of-ada")
    assert api.call(f"{SESSIONS}/Get", sessionId=left)["session"]["auth"]["methods"] == ["guest"]
    assert [list(it.changed.login.methods) for it in api.replay(cursors) if it.HasField("changed")] in (
        [["guest"], []],
        [[], ["guest"]],
    )

    token = api.erase("ada")
    assert [api.state(left), api.state(handed_over)] == ["erased", "live"]
    api.wait_for(token, "ERASED")
    assert api.in_export("ada") == set()


def test_a_sweep_finds_such_a_session_and_spares_a_later_login(api):
    set_login(api, api.log_in("cy"))
    cursors = api.cursors()
    token = api.erase("cy")
    returned = api.log_in("cy", "returned")
    set_login(api, returned)
    api.wait_for(token, "ERASED")
    assert api.in_export("cy") == {"name-of-cy"}
    assert api.state(returned) == "live"

    def settlements():
        return [it for it in api.replay(cursors) if it.erased.settled_at_ms and it.at_ms == erased_at_ms]

    erased_at_ms = int(api.receipt(token)["erasedAtMs"])
    wait_until("the erasure is settled", settlements)
    (settlement,) = settlements()
    assert settlement.erased.settled_at_ms > erased_at_ms


def test_the_ending_names_the_last_user(api):
    session = api.log_in("di")
    cursors = api.cursors()
    set_login(api, session)
    api.call(f"{SESSIONS}/Revoke", sessionId=session, reason="logout")
    assert endings(api, cursors) == [("logout", "name-of-di")]


def test_springs_logout_is_an_ending_whose_remains_are_erased(api):
    context = {"authentication": {"principal": "name-of-eve", "details": "value-of-eve device-of-eve"}}
    fields = ["creationTime", 1, "lastAccessedTime", 1, "sessionAttr:SPRING_SECURITY_CONTEXT", json.dumps(context)]
    with api.node.connect() as redis:
        redis("HSET", SPRING_KEY, "maxInactiveInterval", 1_800, *fields)
        cursors = api.cursors()
        redis("HSET", SPRING_KEY, "maxInactiveInterval", 0)
        assert endings(api, cursors) == [("redis.del", "name-of-eve")]
        api.call(f"{DIRECTORY}/EndAllSessions", principal="name-of-eve")
        assert redis("HLEN", SPRING_KEY) == 4
        assert api.in_export("eve") >= {"name-of-eve", "value-of-eve"}
        api.wait_for(api.erase("eve"), "ERASED")
        assert not api.in_export("eve") & markers("eve")


def test_the_command_counts_what_it_cannot_reach(api):
    other = Api(api.cluster, api.node, "counted")
    set_login(other, other.log_in("fay"))
    other.call(f"{SESSIONS}/Create")
    for _ in range(2):
        other.call(f"{SESSIONS}/Create", changes={"setAttributes": {"note": {"text": "unknown"}}})
    erase = ["principal", "erase", "nobody", "--namespace=counted"]
    assert json.loads(api.cluster.cli(*erase, "--json"))["sessions_without_user"] == 2
    assert "no erasure reaches: about 2;" in run_combined(*api.cluster.command, *erase)

    erase = ["principal", "erase", "nobody", f"--namespace={NAMESPACE}", "--json"]
    count = json.loads(api.cluster.cli(*erase))["sessions_without_user"]
    with api.node.connect() as redis:
        # Neither a large set nor its shards are sessions, but the string may be one.
        assert redis("ZADD", "ranking", *(it for number in range(500) for it in (number, number))) == 500
        assert redis("SET", "note", "unknown") == "OK"
    assert json.loads(api.cluster.cli(*erase))["sessions_without_user"] == count + 1


def test_a_node_extrapolates_the_count_to_the_partitions_that_it_lacks(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3).start("membership.replicas_per_region = 1") as cluster:
        apis = [Api(cluster, node) for node in cluster.nodes]
        # A node creates sessions in its own partitions, of which it has about a third.
        for api in apis * 50:
            api.call(f"{SESSIONS}/Create", changes={"setAttributes": {"note": {"text": "unknown"}}})
            api.log_in("ada")
        for api in apis:
            erased = api.call(f"{ERASURES}/ErasePrincipal", principal="nobody", inspectNamespace=True)
            assert 120 < int(erased["sessionsWithoutUser"]) < 190, api.node.name
