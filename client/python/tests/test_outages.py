"""Nodes that hang, die and restart, and a network partition. Each fault is injected once, for both clients."""

import uuid
from contextlib import ExitStack, closing

import pytest
from conftest import Awaited
from support import DEADLINE_S, EU, PATIENT, US, cli, eventually, frozen, partition, wait_for_replication

import sojourn


@pytest.fixture
def both():
    """Creates a sync and an async client."""
    with ExitStack() as stack:

        def both(url, **options):
            options = {**PATIENT, **options}
            clients = [sojourn.Client(url, **options), Awaited(sojourn.AsyncClient(url, **options))]
            return [stack.enter_context(closing(client)) for client in clients]

        yield both


def replicated_session(client):
    return client.create(login=uuid.uuid4().hex, consistency="all", timeout=DEADLINE_S)


def test_a_hanging_node(both):
    readers = both([EU, US], attempt_timeout=0.5)
    counters = both([EU, US], attempt_timeout=0.5)
    sessions = [replicated_session(client) for client in counters]
    with frozen("eu-1"):
        for reader, counter, session in zip(readers, counters, sessions, strict=True):
            assert reader.update(session.id, {"a": 1}).attributes == {"a": 1}
            assert counter.update(session.id, increment={"n": 1}).counters == {"n": 1}
    for counter, session in zip(counters, sessions, strict=True):
        assert counter.get(session.id, consistency="all").counters == {"n": 1}


def test_a_dead_node_and_its_restart(both):
    failing_over = both([EU, US])
    left_open = both(EU, retries=0)
    sessions = [replicated_session(client) for client in failing_over]
    for client, session in zip(left_open, sessions, strict=True):
        client.get(session.id)
    cli("node", "kill", "eu-1")
    try:
        for client, stranded, session in zip(failing_over, both(EU, retries=1), sessions, strict=True):
            assert client.update(session.id, increment={"n": 1}, causal_token="").counters == {"n": 1}
            with pytest.raises(sojourn.UnavailableError, match="cannot connect"):
                stranded.update(session.id, increment={"n": 1})
    finally:
        cli("node", "restart", "eu-1")
        wait_for_replication()
    # These clients still have a connection to the killed process.
    for client, session in zip(left_open, sessions, strict=True):
        client.update(session.id, increment={"n": 1})
        assert client.get(session.id, consistency="all").counters == {"n": 2}


def test_causal_tokens_across_a_partition(both):
    cases = [(eu, us, replicated_session(eu)) for eu, us in zip(both(EU), both(US, retries=0), strict=True)]
    tokens = []
    with partition():
        for eu, us, session in cases:
            tokens.append(eu.update(session.id, {"a": 1}).causal_token)
            assert us.get(session.id).attributes == {}
            error_at_deadline(sojourn.NotYetError, us.get, session.id, causal_token=tokens[-1])
        partial = error_at_deadline(sojourn.ConsistencyNotReachedError, eu.create, {"b": 1}, consistency="all")
        assert eu.get(partial.session_id).attributes == {"b": 1}
        assert partial.session_id not in repr([partial, partial.metadata])
    for (_, us, session), token in zip(cases, tokens, strict=True):
        assert us.get(session.id, causal_token=token).attributes == {"a": 1}


def error_at_deadline(error_type, request, *arguments, **options):
    """Repeats a request that must fail, because a loaded node's error can miss the short deadline."""

    def attempt():
        with pytest.raises(sojourn.SojournError) as raised:
            request(*arguments, timeout=0.4, **options)
        return raised.value if type(raised.value) is error_type else None

    return eventually(attempt)
