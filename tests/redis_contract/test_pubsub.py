"""Pub/sub reaches and counts the subscribers of other nodes."""

import pytest

from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.resp import Client, Error

SUBSCRIPTIONS_MAX = 100_000


@pytest.fixture(scope="module")
def region(binaries, directory):
    with Cluster(binaries, directory, eu=3) as cluster:
        yield cluster.start().nodes


def run_counting_commands(stack, ports):
    """Returns all replies and messages. Each count directly follows a confirmation from another node."""
    first, second, third, publisher = (stack.enter_context(Client(port)) for port in [*ports, ports[0]])
    script = "return {redis.call('PUBLISH', 'news', 'a'), redis.call('SPUBLISH', 'news', 'b')}"
    questions = [["PUBSUB", action, "news", "other"] for action in ("NUMSUB", "SHARDNUMSUB")] + [["PUBSUB", "NUMPAT"]]
    questions += [["PUBLISH", "news", "c"], ["SPUBLISH", "news", "d"], ["EVAL", script, 0]]
    questions += [["MULTI"], ["PUBLISH", "news", "e"], ["PUBSUB", "NUMSUB", "news"], ["EXEC"]]
    steps = [(client, "SUBSCRIBE", "news") for client in (second, third, first)]
    steps += [(second, "PSUBSCRIBE", "n*"), (third, "PSUBSCRIBE", "n*"), (third, "SSUBSCRIBE", "news")]
    steps += [(second, "SUBSCRIBE", "other"), (third, "UNSUBSCRIBE", "news"), (second, "PUNSUBSCRIBE", "n*")]
    steps += [(third, "SUNSUBSCRIBE", "news"), (third, "PUNSUBSCRIBE", "n*")]
    replies = []
    messages = {client: [] for client in (first, second, third)}
    for client, action, name in steps:
        client.send([[action, name]])
        while (reply := client.read())[0].endswith(b"message"):
            messages[client].append(reply)
        replies += [reply, publisher.pipeline(questions)]
        for listing in ["CHANNELS"], ["CHANNELS", "o*r"], ["SHARDCHANNELS"]:
            replies.append(sorted(publisher("PUBSUB", *listing)))
    return replies, messages[third]


def test_counts_cover_the_region_as_with_redis(region, control_port, stack):
    expected = run_counting_commands(stack, [control_port] * 3)
    assert run_counting_commands(stack, [node.redis_port for node in region]) == expected


def publish_between_subscriptions(stack, ports, publish):
    """Returns what a subscriber reads if it subscribes or unsubscribes directly after each reply to the publisher."""
    publisher, subscriber, bystander = (stack.enter_context(Client(port)) for port in ports)
    # Nodes forward no messages while nobody has a subscription.
    bystander("SUBSCRIBE", "unrelated")
    replies = []
    for _ in range(100):
        for action, receivers in ("SUBSCRIBE", 0), ("UNSUBSCRIBE", 1):
            assert publisher(*publish, "ordered", f"before {action}") == receivers
            replies.append(subscriber(action, "ordered"))
            while replies[-1][0] == b"message":
                replies.append(subscriber.read())
    return replies


@pytest.mark.parametrize("publish", [["PUBLISH"], ["EVAL", "return redis.call('PUBLISH', ARGV[1], ARGV[2])", 0]])
def test_message_reaches_exactly_the_subscribers_that_it_counted(region, control_port, stack, publish):
    expected = publish_between_subscriptions(stack, [control_port] * 3, publish)
    assert publish_between_subscriptions(stack, [node.redis_port for node in region], publish) == expected


def test_help_names_every_subcommand(region):
    with region[0].connect() as client:
        subcommands = [line.split()[1].rstrip(":") for line in client("PUBSUB", "HELP")]
        assert len(subcommands) == 5
        assert not any(isinstance(client("PUBSUB", name), Error) for name in subcommands)


def test_closed_connection_is_no_longer_counted(region):
    with region[0].connect() as client:
        with region[1].connect() as subscriber:
            subscriber("SUBSCRIBE", "brief")
            assert client("PUBLISH", "brief", "") == 1
        wait_until("the subscriber is gone", lambda: client("PUBLISH", "brief", "") == 0)


def test_connection_has_many_subscriptions_up_to_the_limit(region):
    with region[0].connect() as publisher, region[1].connect() as subscriber:
        for start in range(0, SUBSCRIPTIONS_MAX, 10_000):
            action = "SUBSCRIBE" if start else "PSUBSCRIBE"
            subscriber.send([[action, *(f"room:{room}:*" for room in range(start, start + 10_000))]])
            assert [subscriber.read() for _ in range(10_000)][-1] == [
                action.lower().encode(),
                b"room:%d:*" % (start + 9_999),
                start + 10_000,
            ]
        assert isinstance(subscriber("SUBSCRIBE", "another"), Error)
        assert subscriber("SUBSCRIBE", "room:99999:*")[2] == SUBSCRIPTIONS_MAX
        for channel in b"room:77:chat", b"room:99999:*":
            assert publisher("PUBLISH", channel, "hello") == 1
            assert subscriber.read()[-2:] == [channel, b"hello"]


def test_large_delete_loses_no_event(region):
    keys = [b"deleted:%d" % number for number in range(10_000)]
    with region[0].connect() as client, region[1].connect() as subscriber:
        subscriber("SUBSCRIBE", "__keyevent@0__:del")
        client.pipeline([["SET", key, ""] for key in keys])
        assert client("DEL", *keys) == len(keys)
        assert {subscriber.read()[2] for _ in keys} == set(keys)


def test_frozen_node_delays_no_message_and_is_not_counted(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start()
    first, second, third = cluster.nodes
    publisher, subscriber, abandoned = (stack.enter_context(node.connect()) for node in cluster.nodes)
    abandoned("SUBSCRIBE", "news")
    with third.frozen():
        assert subscriber("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
        messages = [b"%d" % number for number in range(10_000)]
        publisher.pipeline([["PUBLISH", "news", message] for message in messages])
        assert [subscriber.read()[2] for _ in messages] == messages
        wait_until("the frozen node is evicted", lambda: first.metric("sojourn_peer_excluded", third.name))
        assert publisher("PUBLISH", "news", "") == 1
    wait_until("the node is admitted", lambda: third.is_ready() and not first.metric("sojourn_peer_excluded"))
    stack.enter_context(third.connect())("SUBSCRIBE", "later")
    for node in first, second:
        assert stack.enter_context(node.connect())("PUBSUB", "NUMSUB", "later") == [b"later", 1]


def test_restarted_node_publishes_to_existing_subscribers(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start()
    publisher, _, other = cluster.nodes
    subscriber = stack.enter_context(other.connect())
    subscriber("SUBSCRIBE", "news")
    for message in b"first", b"second", b"third":
        publisher.restart()
        with publisher.connect() as client:
            assert client("PUBLISH", "news", message) == 1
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
