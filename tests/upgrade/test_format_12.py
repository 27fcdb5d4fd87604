"""The change feed during an upgrade from a release without event IDs."""

import pytest

from tests.feed.consumer import Consumer, login, logout, restart
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run_combined


def test_old_cursors_and_old_clients_resume(pytestconfig, binaries, tmp_path):
    if not pytestconfig.option.old_binaries:
        pytest.skip("the previous release is missing: pass --old-binaries")
    with Cluster(pytestconfig.option.old_binaries.resolve(), tmp_path, eu=1, us=1) as cluster:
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

        restart(first, binaries)
        for region in cluster.regions:
            log_in_and_out()
            moving.options = ("--region", region)
            moving.catch_up("revoked", ended)
        cluster.binaries = binaries
        words = ["watch", "shop", "--states", "--region", "eu"]
        assert "upgrade all nodes" in run_combined(*cluster.command_at(first), *words, status=None, timeout=60)

        restart(last, binaries)
        log_in_and_out()
        moving.catch_up("revoked", ended)
        cluster.command = cluster.command_at(first)
        assert all(event["id"] for event in away.catch_up("revoked", ended).events())
        assert not away.events("missed") + moving.events("missed")
