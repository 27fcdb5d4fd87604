"""A frozen node delays a backup or a restore once, and not for each of its partitions."""

from tests.backup.sites import Site


def test_backup_and_restore_use_the_other_replicas(binaries, tmp_path):
    with Site(binaries, tmp_path / "site", eu=3) as site:
        site.start()
        site.key_file = tmp_path / "backup.key"
        site.cli("namespace", "key", "-o", str(site.key_file))
        for number in range(200):
            site.log_in(f"user-{number}")
        site.settle()
        with site.nodes[2].frozen():
            site.backup(tmp_path / "backups", "--timeout", "5s")
            assert site.restore(tmp_path / "backups", "--timeout", "5s")["unchanged"] >= 200
