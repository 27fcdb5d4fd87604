"""Backups include the cluster's access rules, and a restore undoes no revocation."""

import shutil

from tests.access.rules import SMALL, command, key_id, outcome, stores_stale_save
from tests.support.cluster import Cluster


def test_rules_survive_the_loss_of_the_cluster(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        (node,) = cluster.start(SMALL).nodes
        cluster.cli("namespace", "key", "-o", tmp_path / "key")

        def transfer(action, path=tmp_path / "backups", *flags):
            return command(cluster, "eu", action, path, "--key-file", tmp_path / "key", *flags)

        kept, leaked = (cluster.cli("api-key", "create", "blog") for _ in range(2))
        cluster.cli("access", "set", "blog", "--grant=app:shop")
        cluster.cli("redis-rule", "set", "login:", "--after-delete=never")
        older = transfer("backup")["dir"]
        cluster.cli("access", "set", "blog", "--grant=app:blog")
        for key in (leaked, cluster.api_key):
            cluster.cli("api-key", "revoke", key_id(key))
        assert transfer("backup")["has_access_rules"]

        node.kill()
        shutil.rmtree(node.directory / "data")
        node.restart()
        transfer("restore", older, "--skip-access-rules")
        assert [outcome(node, key) for key in (kept, cluster.api_key)] == ["BAD_API_KEY", "OK"]
        newer = cluster.cli("api-key", "create", "shop")

        assert transfer("restore")["access_rules"] == {"merged": 6, "too_old": 0}
        assert transfer("restore", older)["access_rules"]["merged"] == 0
        assert [outcome(node, key, "blog") for key in (kept, newer)] == ["OK", "OK"]
        assert outcome(node, kept, "shop") == "NOT_GRANTED"
        assert {outcome(node, key) for key in (leaked, cluster.api_key)} == {"BAD_API_KEY"}
        assert not stores_stale_save(node, "login:1")
