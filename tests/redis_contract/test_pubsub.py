"""Pub/sub reaches the subscribers of other nodes."""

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
