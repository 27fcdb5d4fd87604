"""The feed across regions, and while a region grows."""

import os

from tests.feed.consumer import Consumer, call_directory, login, logout
from tests.support.cluster import Cluster
from tests.support.polling import wait_until


def test_regions_agree_on_event_ids_and_states_give_the_live_table(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1, us=1) as cluster:
        cluster.start(with_wan=True)
        live = {login(cluster, "early")[1]: "early"}
        cluster.settle()
        feeds = [Consumer(cluster, region, "--region", region).paused() for region in cluster.regions]
        table = Consumer(cluster, "table", "--states", "--region", "us").catch_up("state", live)
        ended = {}
        for name in (f"a{n}" for n in range(10)):
            ended[login(cluster, name)[1]] = name
            call_directory(cluster, "EndAllSessions", principal=name)
            live[login(cluster, name)[1]] = name
        with cluster.wan.partitioned():
            for name in (f"b{n}" for n in range(10)):
                call_directory(cluster, "EndAllSessions", principal=name)
                ended[login(cluster, name, "us")[1]] = name
        for feed in feeds:
            revoked = feed.catch_up("revoked", ended).events("revoked")
            assert {(it["key"], it["principal"], it["reason"]) for it in revoked} == {
                (key, name, "everywhere") for key, name in ended.items()
            }

        def ids(feed):
            return {event["id"]: (event["event"], event["key"]) for event in feed.events()}

        with feeds[0].connected(), feeds[1].connected():
            wait_until("both regions have the same events", lambda: ids(feeds[0]) == ids(feeds[1]))
        assert len(ids(feeds[0])) >= 30 + 20 + 20
        with table.connected():
            table.wait_for("revoked", ended)
            wait_until("the table has the live sessions", lambda: table.live_table() == live)
            call_directory(cluster, "EndNamespace")
            wait_until("the table is empty", lambda: not table.live_table())


def test_new_node_reads_older_events_from_the_other_replicas(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=4) as cluster:
        cluster.configure("engine.log_disk_bytes_max = 1048576\n")
        new = cluster.nodes.pop()
        for node in cluster.nodes:
            node.start(binaries)
        cluster.settle()
        # The new node copies records in bulk only if the logs no longer start at the first write.
        for _ in range(300):
            login(cluster, "", note=os.urandom(6000).hex())
        cluster.settle()
        consumer = Consumer(cluster, "away").paused()
        sessions = dict(login(cluster, f"user{n}") for n in range(100))
        for session in sessions:
            logout(cluster, session)
        cluster.nodes.append(new)
        new.start(binaries)
        cluster.settle()
        consumer.catch_up("revoked", sessions.values())
        assert {event["principal"] for event in consumer.events("revoked")} == {f"user{n}" for n in range(100)}
        assert len(consumer.events("created")) == 100
        assert not any(gap["missed"]["changes"] for gap in consumer.events("missed"))
