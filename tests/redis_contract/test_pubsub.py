"""Pub/sub reaches the subscribers of other nodes."""

import pytest

from tests.support.cluster import Cluster


def test_restarted_node_publishes_to_existing_subscribers(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start()
    publisher, _, other = cluster.nodes
    subscriber = stack.enter_context(other.connect())
    subscriber("SUBSCRIBE", "news")
    for message in b"first", b"second", b"third":
        publisher.restart()
        with publisher.connect() as client:
            client("PUBLISH", "news", message)
        assert subscriber.read() == [b"message", b"news", message]


def crash_first(first, _second):
    first.kill()


def restart_both(*nodes):
    for node in nodes:
        node.stop()
        node.start(node.binaries)
        node.wait_until_ready()


def restart_standby_and_crash_first(first, second):
    restart_both(second)
    first.kill()


@pytest.mark.parametrize("fault", [crash_first, restart_both, restart_standby_and_crash_first])
def test_expired_events_outlive_the_node_that_set_the_ttl(binaries, stack, tmp_path, fault):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start()
    first, second, third = cluster.nodes
    subscriber = stack.enter_context(third.connect())
    subscriber("SUBSCRIBE", "__keyevent@0__:expired")
    # A node that has just started tracks keys without waiting to learn of a subscriber.
    first.restart()
    # More than an update to the standby or the queue of messages to other nodes can hold.
    keys = {b"key:%d" % number for number in range(5_000)}
    with first.connect() as client:
        client.pipeline([["SET", key, "", "EX", 10] for key in [*keys, "deleted", "extended"]])
        client.pipeline([["DEL", "deleted"], ["EXPIRE", "extended", 1_000], ["SET", "copied", "", "PX", 1_000]])
    expired = set()
    # This takes long enough for the standby to have every key.
    while b"copied" not in expired:
        expired.add(subscriber.read()[2])
    fault(first, second)
    while not keys <= expired:
        expired.add(subscriber.read()[2])
    assert expired == {*keys, b"copied"}
