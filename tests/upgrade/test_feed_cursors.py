"""The change feed across an upgrade from a release without event IDs."""

import json

from tests.feed.consumer import Consumer, login, logout, restart
from tests.forward.application import FAST_FEED, Application
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.webhook import Webhook


def test_old_cursors_and_old_clients_resume(legacy_binaries, old_binaries, binaries, tmp_path):
    with Cluster(legacy_binaries, tmp_path, eu=1, us=1) as cluster:
        first, last = cluster.start().nodes
        ended = []

        def log_in_and_out():
            for region in cluster.regions:
                session, key = login(cluster, "ada", region)
                logout(cluster, session, region)
                ended.append(key)
            cluster.settle()

        # The old CLI saves an empty cursor until its first event.
        moving = Consumer(cluster, "moving")
        with moving.connected():
            login(cluster, "first")
            wait_until("the cursor is complete", lambda: moving.cursor.stat().st_size > 1000)
        away = Consumer(cluster, "away")
        away.cursor.write_bytes(moving.cursor.read_bytes())
        log_in_and_out()

        cluster.restart_together(binaries, old_binaries)
        for region in cluster.regions:
            log_in_and_out()
            moving.options = ("--region", region)
            moving.catch_up("revoked", ended)
        cluster.binaries = binaries

        restart(last, binaries)
        log_in_and_out()
        moving.catch_up("revoked", ended)
        old_command, cluster.command = cluster.command, cluster.command_at(first)
        assert all(event["id"] for event in away.catch_up("revoked", ended).events())
        log_in_and_out()
        cluster.command = old_command
        away.catch_up("revoked", ended)
        assert not away.events("missed") + moving.events("missed")


def test_old_nodes_can_be_archived_but_need_an_upgrade_to_forward(binaries, legacy_binaries, tmp_path, stack):
    webhook = stack.enter_context(Webhook(tmp_path / "webhook")).start()
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1))
    cluster.configure(FAST_FEED)
    (node,) = cluster.nodes
    node.start(legacy_binaries)
    node.wait_until_ready()
    app = Application(cluster, tmp_path, stack)
    app.cli("watch", f"--cursor={tmp_path}/cursor", "--count=0")
    app.cli("archive", f"--dir={tmp_path}/ended", "--count=0")
    key = app.log_out(app.log_in())

    app.cli("archive", f"--dir={tmp_path}/ended", "--count=1")
    line = json.loads((tmp_path / "ended/ended-000001.jsonl").read_text())
    assert (line["key"], line["id"]) == (key, None)
    forwarder = app.forwarder(*webhook.destination(), "--cursor=cursor")
    assert "upgrade all nodes" in forwarder.startup_error()

    restart(node, binaries)
    forwarder.start()
    assert webhook.wait_for("session.revoked")[0]["subject"] == key
