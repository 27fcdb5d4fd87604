"""Retention, in directories and in buckets."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest


@pytest.fixture(scope="module")
def site(sites):
    site = sites.start()
    site.log_in("ada")
    return site


def test_backup_is_kept_if_either_option_covers_it(site, location):
    backups = [site.backup(location)["dir"] for _ in range(2)]
    for flags, kept in [
        (["--keep", 1, "--keep-for", "1d"], 3),
        (["--keep", 3, "--keep-for", "1ms"], 3),
        (["--keep", 2], 2),
        (["--keep-for", "0s"], 1),
    ]:
        backups.append(site.backup(location, *flags)["dir"])
        assert site.verified(location) == backups[-kept:], flags
    site.fails("backup", location, "--keep", 0, status=2)
    site.fails("backup", "s3:/backups", status=2)


def test_rebuilt_cluster_keeps_the_backups_of_its_predecessor(sites, site, location):
    good = site.backup(location)["dir"]
    with sites.start() as rebuilt:
        empty = rebuilt.backup(location, "--keep", 1)["dir"]
        rebuilt.log_in("eve")
        assert rebuilt.backup(location, "--keep", 1)["deleted"] == [empty]
        assert rebuilt.verified(location)[0] == good


def test_concurrent_backups_are_all_complete(site, location):
    with ThreadPoolExecutor(4) as pool:
        backups = list(pool.map(lambda _: site.backup(location)["dir"], range(4)))
        assert sorted(site.verified(location)) == sorted(backups)
        pruning = list(pool.map(lambda _: site.backup(location, "--keep", 1), range(4)))
    remaining = site.verified(location)
    assert max(pruning, key=lambda it: it["backup"]["began_at_ms"])["dir"] in remaining
    assert not set(backups) & set(remaining)


def test_only_authentic_backups_and_abandoned_leftovers_are_deleted(site, tmp_path):
    expired, renamed, modified = (Path(site.backup(tmp_path)["dir"]) for _ in range(3))
    renamed.rename(f"{renamed}-before-upgrade")
    manifest = modified / "manifest.json"
    manifest.write_text(manifest.read_text().replace('"scope_mac": "', '"scope_mac": "0'))
    for name in ("20200101T000000Z", ".other", ".partial-abandoned", ".partial-running"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").touch()
        os.utime(tmp_path / name / "file", (0, 0))
        os.utime(tmp_path / name, (0, 0))
    (tmp_path / ".partial-running/file").touch()
    before = set(tmp_path.iterdir())
    site.backup(tmp_path, "--keep", 1)
    assert before - set(tmp_path.iterdir()) == {expired, tmp_path / ".partial-abandoned"}


def test_backup_is_kept_while_a_newer_one_may_lack_its_logouts(sites, binaries, tmp_path):
    with sites.start(releases=(binaries,) * 3) as site:
        site.log_in("ada")
        site.nodes[2].stop()
        site.backup(tmp_path)
        assert site.backup(tmp_path, "--keep", 1)["deleted"] == []
