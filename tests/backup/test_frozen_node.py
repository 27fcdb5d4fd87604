"""A frozen node delays a backup or a restore once, and not for each of its partitions."""


def test_backup_and_restore_use_the_other_replicas(sites, binaries, tmp_path):
    with sites.start(releases=(binaries,) * 3) as site:
        ids = [site.log_in(f"user-{number}") for number in range(60)]
        site.settle()
        with site.nodes[2].frozen():
            site.backup(tmp_path, "--timeout", "5s")
    with sites.start(releases=(binaries,) * 3) as new, new.nodes[2].frozen():
        new.restore(tmp_path, "--timeout", "5s")
        assert all(map(new.is_live, ids))
