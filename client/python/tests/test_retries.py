"""Deadlines, retries and idempotency, with faults injected between the client and a real node."""

import json
import uuid

import pytest
from support import EU, US

import sojourn

NON_IDEMPOTENT_WRITES = {
    "counter": lambda client, session: client.update(session.id, increment={"n": 1}),
    "compare-and-set": lambda client, session: client.update(session.id, {"a": 1}, expect_absent=["a"]),
    "global logout": lambda client, _: client.end_all_sessions("ada"),
    "erasure": lambda client, _: client.erase_principal("ada"),
    "adopted ID": lambda client, _: client.create(adopted_id=uuid.uuid4().hex),
}


def node_error(status, code, reason):
    return status, json.dumps({"code": code, "reason": reason, "message": ""}).encode()


MISSED_QUORUM = node_error(504, "deadline_exceeded", "CONSISTENCY_NOT_REACHED")


def test_a_connection_is_reused_after_a_chunked_response(connect, proxy):
    client = connect(proxy.url)
    proxy.faults = ["chunk"]
    client.get(client.create().id)
    first, second = proxy.requests
    assert first.client_port == second.client_port


@pytest.mark.parametrize("fault", ["drop", "truncate"])
def test_a_lost_response_is_retried_on_the_same_node_and_counts_once(connect, proxy, fault):
    client = connect([proxy.url, US])
    session = client.create()
    proxy.faults = [fault]
    assert client.update(session.id, increment={"n": 1}).counters == {"n": 1}
    _, first, second = proxy.requests
    assert first.message == second.message
    assert client.get(session.id, consistency="all").counters == {"n": 1}


def test_a_retried_rotation_returns_a_valid_id(connect, proxy):
    client = connect([proxy.url, US])
    session = client.create(login="ada")
    proxy.faults = ["drop", "drop"]
    refreshed = client.refresh_token(session.id, "api")
    assert client.get(refreshed.session_id, consistency="all").login.principal == "ada"


@pytest.mark.parametrize("write", NON_IDEMPOTENT_WRITES)
def test_a_non_idempotent_write_never_fails_over_after_it_was_sent(connect, eu, proxy, write):
    for faults in (["drop", "drop"], [(502, b"")], [node_error(504, "deadline_exceeded", "TIMED_OUT")]):
        proxy.faults = faults
        with pytest.raises(sojourn.OutcomeUnknownError):
            NON_IDEMPOTENT_WRITES[write](connect([proxy.url, US]), eu.create())


def test_a_non_idempotent_write_is_not_resent_through_a_load_balancer(connect, eu, proxy):
    proxy.faults = ["drop"]
    with pytest.raises(sojourn.OutcomeUnknownError):
        connect(proxy.url, load_balanced=True).update(eu.create().id, increment={"n": 1})
    assert len(proxy.requests) == 1


def test_a_login_with_a_lost_response_creates_one_session(connect, eu, proxy):
    user = uuid.uuid4().hex
    proxy.faults = ["drop"]
    with pytest.raises(sojourn.OutcomeUnknownError):
        connect(proxy.url).create(login=user)
    assert len(list(eu.list_sessions(user))) == 1


@pytest.mark.parametrize("level", ["local_quorum", None], ids=["explicit", "from policy"])
def test_a_missed_local_quorum_gets_the_rest_of_the_timeout(connect, eu, proxy, level):
    proxy.faults = [MISSED_QUORUM]
    session = eu.create()
    connect([proxy.url, US]).update(session.id, {"a": 1}, consistency=level, timeout=30)
    first, second = proxy.requests
    assert first.message == second.message
    assert int(first.headers["Connect-Timeout-Ms"]) < 15_000 < int(second.headers["Connect-Timeout-Ms"])
    assert eu.get(session.id).attributes == {"a": 1}


@pytest.mark.parametrize("fault", [MISSED_QUORUM, "drop", (502, b"")])
def test_a_failed_wait_for_the_quorum_still_reports_the_applied_write(connect, eu, proxy, fault):
    proxy.faults = [MISSED_QUORUM, fault]
    with pytest.raises(sojourn.ConsistencyNotReachedError):
        connect([proxy.url, US]).update(eu.create().id, {"a": 1}, consistency="local_quorum")
    assert len(proxy.requests) == 2


def test_a_missed_policy_level_creates_no_second_session(connect, proxy):
    proxy.faults = [MISSED_QUORUM]
    with pytest.raises(sojourn.ConsistencyNotReachedError):
        connect(proxy.url).create()
    assert len(proxy.requests) == 1


@pytest.mark.parametrize("options", [{"increment": {"n": 1}}, {"consistency": "local_quorum", "increment": {"n": 1}}])
def test_no_other_write_is_repeated_after_a_missed_quorum(connect, eu, proxy, options):
    proxy.faults = [MISSED_QUORUM]
    with pytest.raises(sojourn.ConsistencyNotReachedError):
        connect(proxy.url).update(eu.create().id, {"a": 1}, **options)
    assert len(proxy.requests) == 1


def test_a_rejected_write_is_retried(connect, eu, proxy):
    proxy.faults = [node_error(429, "resource_exhausted", "OVERLOADED"), node_error(503, "unavailable", "NOT_READY")]
    assert connect(proxy.url).update(eu.create().id, increment={"n": 1}).counters == {"n": 1}
    assert len(proxy.requests) == 3


@pytest.mark.parametrize("write", ["counter", "global logout"])
def test_a_proxys_rate_limit_fails_over(connect, eu, proxy, write):
    proxy.faults = [(429, b"<html>")]
    NON_IDEMPOTENT_WRITES[write](connect([proxy.url, EU]), eu.create())
    assert len(proxy.requests) == 1


def test_retries_are_limited(connect, proxy):
    proxy.faults = [node_error(429, "resource_exhausted", "OVERLOADED")] * 9
    with pytest.raises(sojourn.OverloadedError):
        connect(proxy.url, retries=2).create()
    assert len(proxy.requests) == 3


def test_overload_exhausts_the_retry_budget_except_for_logouts(connect, eu, proxy):
    client = connect(proxy.url, retries=1)
    overloaded = node_error(429, "resource_exhausted", "OVERLOADED")
    proxy.faults = [overloaded] * 26
    for _ in range(15):
        with pytest.raises(sojourn.OverloadedError):
            client.create()
    assert len(proxy.requests) == 10 * 2 + 5
    client.revoke(eu.create().id)
    for _ in range(9):
        client.create()
    proxy.faults = [overloaded]
    client.create()


def test_a_definitive_error_is_not_retried(connect, proxy):
    with pytest.raises(sojourn.SessionNotFoundError):
        connect(proxy.url).get("A" * 43)
    assert len(proxy.requests) == 1


def test_all_attempts_share_one_deadline(connect, eu, proxy):
    proxy.faults = [(503, b"")] * 2
    connect(proxy.url).get(eu.create().id, timeout=30)
    first, second, third = (int(request.headers["Connect-Timeout-Ms"]) for request in proxy.requests)
    assert 30_000 > first > second > third


def test_a_redirect_is_not_followed(connect, proxy):
    proxy.faults = ["redirect"]
    with pytest.raises(sojourn.InvalidResponseError):
        connect(proxy.url).create()
    assert len(proxy.requests) == 1


@pytest.mark.parametrize("fault", ["hang", "trickle"])
def test_the_deadline_ends_a_request_that_hangs(connect, eu, proxy, fault):
    proxy.faults = [fault]
    with pytest.raises(sojourn.DeadlineExceededError):
        connect(proxy.url).get(eu.create().id, timeout=0.2)


def test_a_session_remembers_its_causal_token(connect, proxy):
    client = connect(proxy.url)
    session = client.create()
    client.get(session.id)
    client.get(session.id, causal_token="")
    _, remembered, disabled = (request.message["options"]["causalToken"] for request in proxy.requests)
    assert remembered
    assert not disabled
