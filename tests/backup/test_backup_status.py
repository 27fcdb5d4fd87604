"""The time of the last backup, cutoff times, and older releases."""

import json

from tests.backup.sites import METRIC
from tests.support.polling import wait_until
from tests.support.processes import run


def wait_for_metric(node, scope, backup):
    expected = backup["backup"]["began_at_ms"] // 1_000
    wait_until(f"{node.name} reports the backup", lambda: node.metric(METRIC, scope) == expected)


def test_every_node_reports_the_last_backup_after_a_restart(sites, binaries, tmp_path):
    with sites.start(releases=(binaries, binaries)) as site:
        assert site.nodes[0].metric(METRIC) == 0
        site.backup(tmp_path)
        backup = site.backup(tmp_path)
        for node in site.nodes:
            node.kill()
        for node in site.nodes:
            node.start(binaries)
        for node in site.nodes:
            node.wait_until_ready()
            wait_for_metric(node, "full", backup)
    with sites.start() as new:
        new.restore(tmp_path)
        assert new.nodes[0].metric(METRIC) == 0, "a restored cluster has not been backed up"


def test_export_role_gives_cutoffs_and_a_partial_backup_replaces_no_full_one(sites, tmp_path):
    def grant(namespace, roles):
        grants.write_text(f"[[grant]]\nclient = '*'\nnamespaces = ['{namespace}']\nroles = {roles}\n")

    grants = tmp_path / "grants.toml"
    grant("*", ["app", "operate"])
    with sites.start(f"access.grants_file = '{grants}'\n") as site:
        node = site.nodes[0]
        site.log_in("ada")
        site.log_in("ada", namespace="bank")
        backups = {}
        for scope, namespace in (("partial", "shop"), ("full", "*"), ("partial", "bank")):
            grant(namespace, ["export"])
            node.stop()
            node.restart()
            backup = backups[namespace] = site.backup(tmp_path / "backups", "--keep", 1)
            assert backup["backup"]["logouts_until_ms"]["eu"]
            assert backup["deleted"] == []
            wait_for_metric(node, scope, backup)
            assert bool(node.metric(METRIC, "full")) == ("*" in backups)
        assert site.backup(tmp_path / "backups", "--keep", 1)["deleted"] == [backups["bank"]["dir"]]


def test_earlier_releases_share_backups(sites, binaries, old_binaries, legacy_binaries, tmp_path):
    def old_cli(*words):
        return json.loads(run(legacy_binaries / "sojourn", *site.with_key(*words, "--json")[1:]))

    with sites.start(releases=(legacy_binaries, legacy_binaries)) as site:
        session = site.log_in("ada", "old")
        site.settle()
        old_backup = old_cli("backup", tmp_path)["dir"]
        assert not site.backup(tmp_path, "--keep", 1)["reported"]
        site.restart_together(old_binaries)
        for node in reversed(site.nodes):
            node.stop()
            node.start(binaries)
            node.wait_until_ready()
            site.settle()
            if node is site.nodes[-1]:
                mixed = site.backup(tmp_path, "--keep", 1)
                site.settle()
            wait_for_metric(node, "full", mixed)
        assert mixed["backup"]["logouts_until_ms"]["eu"]
        assert len(old_cli("restore", tmp_path, "--verify")["backups"]) == 3
    with sites.start() as new:
        new.log_in("ada", "new")
        new.restore(old_backup)
        assert new.is_live(session)
        assert new.devices("ada") == ["new", "old"]
