"""Outdated data stays in a node's files until `engine.log_age_ms_max`, and no longer."""

import time

from tests.retention.markers import (
    CONFIG,
    DEAD,
    DEAD_KINDS,
    LIVE,
    PURGED_UNTIL,
    SHORT_AGE,
    Markers,
    add_config,
    places,
    wait_until_purged,
)
from tests.support.cluster import Cluster
from tests.support.polling import wait_until

EAGER_COMPACTION = "store.compaction_bytes_min = 0\nstore.compaction_ratio_max = 1.5\n"


def test_outdated_data_is_found_until_an_idle_node_purges_it(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1)).start(CONFIG)
    (node,) = cluster.nodes
    markers = Markers(cluster)
    markers.outdate()
    assert node.metric(PURGED_UNTIL) == 0
    node.stop()
    for marker in (LIVE, *(f"{DEAD}-{kind}" for kind in DEAD_KINDS)):
        assert places(node, marker) == {"log", "segments"}, marker

    add_config(node, SHORT_AGE)
    node.restart()
    wait_until_purged(node)
    markers.check_purged(node)
    purged_until = node.metric(PURGED_UNTIL)
    node.config.write_text(node.config.read_text().replace(SHORT_AGE, ""))
    node.restart()
    assert node.metric(PURGED_UNTIL) >= purged_until
    markers.check_served(node)


def test_search_finds_compacted_data_in_free_space(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1)).start(CONFIG)
    (node,) = cluster.nodes
    with node.connect() as client:
        client("SET", "key", DEAD + "x" * 900_000)
        wait_until("the value is in the database", lambda: "segments" in places(node, DEAD))
        client("DEL", "key")
    node.stop()
    # To reach its target size, the compaction has to delete the value's first segments.
    add_config(node, EAGER_COMPACTION)
    node.restart()
    wait_until("a compaction has ended", lambda: node.metric("sojourn_compactions_total"))
    assert "segments" in places(node, DEAD)


def test_kill_during_a_purge_loses_nothing(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1)).start(CONFIG + SHORT_AGE)
    (node,) = cluster.nodes
    copy = node.directory / "data/segments.new"
    markers = Markers(cluster)
    markers.outdate()

    def kill_while_copying():
        # The writes also keep the newest log file in use.
        assert client("SET", "clock", time.time()) == "OK"
        if copy.exists():
            with node.frozen():
                if copy.exists():
                    node.kill()
        return not node.is_serving

    with node.connect() as client:
        wait_until("the node is killed during a purge", kill_while_copying, interval=0.002)
    node.restart()
    wait_until_purged(node)
    markers.check_purged(node)
    assert "corrupt" not in node.log.read_text()


def test_region_converges_after_an_absence_longer_than_the_log(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1, us=1, ap=1)).start(CONFIG + SHORT_AGE)
    eu, us, ap = cluster.nodes
    markers = Markers(cluster)
    wait_until("the markers have replicated", lambda: "segments" in places(ap, f"{DEAD}-delta"))
    ap.kill()
    markers.outdate()
    wait_until_purged(eu)
    markers.check_purged(eu)
    wait_until("no log has the writes", lambda: not any("log" in places(node, LIVE) for node in (eu, us)))
    # A restart also empties the send buffers.
    eu.kill()
    eu.start(binaries)
    ap.restart()
    cluster.settle()
    wait_until_purged(ap)
    markers.check_purged(ap)
