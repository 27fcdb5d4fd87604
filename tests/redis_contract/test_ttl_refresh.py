"""Lazy TTL refreshes race other commands at other nodes, and must stay invisible to them."""

import itertools
import secrets
from functools import partial

import pytest

from tests.support.polling import wait_until
from tests.support.resp import Typed

pytestmark = pytest.mark.parametrize("cluster", ["three_nodes", "five_nodes"], indirect=True)

TTL_S = 3_600
ROUNDS = 5


@pytest.fixture
def clients(cluster, stack):
    return [stack.enter_context(node.connect()) for node in cluster.nodes]


def races(clients):
    """Yields a new session for each pair of nodes. Several rounds give the sessions different owners."""
    for refresher, other in list(itertools.permutations(clients, 2)) * ROUNDS:
        key = "sess:" + secrets.token_hex(16)
        assert other("SET", key, "1", "EX", TTL_S) == "OK"
        wait_until("a refresh would move the deadline", partial(has_aged, other, key), interval=0.001)
        yield key, refresher, other


def has_aged(client, key):
    return client("PTTL", key) < TTL_S * 1_000 - 1


def deadlines(client, keys):
    return client.pipeline([("PEXPIRETIME", key) for key in keys])


def test_refresh_reaches_every_node_without_further_writes(clients):
    old = {}
    for key, refresher, other in races(clients):
        old[key] = other("PEXPIRETIME", key)
        assert refresher("EXPIRE", key, TTL_S) == 1
        assert refresher("PEXPIRETIME", key) > old[key]
    wait_until("all nodes agree", lambda: len({tuple(deadlines(client, old)) for client in clients}) == 1)
    assert all(new > old[key] for key, new in zip(old, deadlines(clients[0], old), strict=True))


@pytest.mark.parametrize("command", ["DEL", "PERSIST", "EXPIRE 600", "EXPIRE 9000", "SET 2", "SET 2 EX 600"])
def test_later_change_wins_over_a_refresh(cluster, clients, command):
    name, *arguments = command.split()
    expected = {}
    for key, refresher, other in races(clients):
        assert refresher("EXPIRE", key, TTL_S) == 1
        assert other(name, key, *arguments) in (1, "OK")
        assert not 600 < other("TTL", key) <= TTL_S
        expected[key] = other("PEXPIRETIME", key)
    cluster.settle()
    assert all(deadlines(client, expected) == list(expected.values()) for client in clients)


@pytest.mark.parametrize("command", ["SET 2 KEEPTTL", "INCR", "APPEND 2"])
def test_write_that_keeps_the_ttl_keeps_the_refresh(cluster, clients, command):
    name, *arguments = command.split()
    expected = {}
    for key, refresher, other in races(clients):
        _, expected[key] = refresher.pipeline([("EXPIRE", key, TTL_S), ("PEXPIRETIME", key)])
        assert other(name, key, *arguments) in (2, "OK")
    cluster.settle()
    assert all(deadlines(client, expected) == list(expected.values()) for client in clients)


def test_watch_notices_exactly_the_refreshes_that_follow_it(clients):
    for key, refresher, other in races(clients):
        transaction = [("MULTI",), ("SET", key, "2", "EX", TTL_S), ("EXEC",)]
        assert (refresher("EXPIRE", key, TTL_S), other("WATCH", key)) == (1, "OK")
        assert other.pipeline(transaction)[-1] == ["OK"]
        assert (other("WATCH", key), refresher("EXPIRE", key, TTL_S)) == ("OK", 1)
        assert other.pipeline(transaction)[-1] == Typed("*", "-1")


def test_refresh_does_not_wait_for_other_nodes(cluster, clients):
    """A write that had waited would have reached every node, so that none could still have the old deadline."""

    def is_lazy(key, refresher, other):
        old = other("PEXPIRETIME", key)
        return refresher("EXPIRE", key, TTL_S) == 1 and other("PEXPIRETIME", key) == old

    wait_until("a refresh is lazy", lambda: any(is_lazy(*race) for race in races(clients)))
