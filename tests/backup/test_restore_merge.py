"""A restore into a new cluster that applications have already used."""

import json
import time
from types import SimpleNamespace

import pytest

from tests.adoption.api import Api
from tests.keys.key_files import new_key
from tests.support.polling import wait_until
from tests.support.provider import running_provider

REDIS_RULE = '[[redis.prefix]]\nstarts_with = "login:"\nafter_delete = "never"\nprincipal = "user"\n'
CLOCK_SKEW_S = 0.5


def oidc_logout(site, sid):
    Api(site, site.nodes[0]).log_out_at_provider(sid)


def global_logout(site, user):
    site.cli("principal", "logout", user, "--namespace", "shop")


def log_everyone_in(site, device):
    with site.nodes[0].connect() as redis:
        redis("SET", f"login:{device}", json.dumps({"user": "ada"}), "EX", 3_600)
    return {
        "listed": site.log_in("ada", device),
        "limited": site.log_in("ada", device, "limited"),
        "indexed": site.log_in("indexed", device, oidc_sid="indexed"),
        "global": site.log_in("global", device),
        "namespace": site.log_in("ada", device, "cleared"),
        "oidc": site.log_in("oidc", device, oidc_sid="ended"),
        "local": site.log_in("local", device),
    }


@pytest.fixture(scope="module")
def restored(sites, directory):
    backups = directory / "backups"
    with running_provider(directory) as provider:
        config = REDIS_RULE + provider
        with sites.start(config) as site:
            site.cli("policy", "set", "limited", "--sessions-max", "1")
            old = log_everyone_in(site, "old")
            site.backup(backups)
        # Like a partitioned region, this cluster lacks the sessions. Its backup has logouts, but no tombstones.
        with sites.start(config) as site:
            global_logout(site, "global")
            site.cli("namespace", "logout", "cleared")
            oidc_logout(site, "ended")
            site.backup(backups)
        unambiguous = time.time() + CLOCK_SKEW_S
        site = sites.start(config)
        wait_until("logins are not concurrent with the logouts", lambda: time.time() > unambiguous)
        for namespace in ("shop", "cleared"):
            site.cli("policy", "set", namespace, "--idle", "1h")
        site.cli("policy", "set", "limited", "--sessions-max", "1")
        global_logout(site, "local")
        new = log_everyone_in(site, "new")
        yield SimpleNamespace(site=site, old=old, new=new, backups=backups, counts=site.restore(backups))


def test_no_record_conflicts_and_a_second_restore_changes_nothing(restored):
    assert restored.counts["conflicting"] == 0
    assert restored.site.restore(restored.backups)["merged"] == 0


def test_lists_have_restored_and_new_sessions(restored):
    assert restored.site.devices("ada") == ["new", "old"]
    assert len(restored.site.devices("ada", "redis")) == 2


@pytest.mark.parametrize(
    ("cause", "namespace"),
    [("global", "shop"), ("namespace", "cleared"), ("oidc", "shop"), ("local", "shop"), ("limited", "limited")],
)
def test_logout_or_limit_ends_only_the_earlier_session(restored, cause, namespace):
    assert not restored.site.is_live(restored.old[cause], namespace)
    assert restored.site.is_live(restored.new[cause], namespace)


def test_oidc_logout_ends_restored_and_new_sessions(restored):
    oidc_logout(restored.site, "indexed")
    assert not restored.site.is_live(restored.old["indexed"])
    assert not restored.site.is_live(restored.new["indexed"])


def test_later_login_survives_another_rebuild_but_not_another_logout(sites, restored):
    restored.site.backup(restored.backups)
    with sites.start() as site:
        site.restore(restored.backups)
        assert site.devices("global") == ["new"]
        global_logout(site, "global")
        assert not site.is_live(restored.new["global"])


def test_session_that_expired_since_the_backup_displaces_no_other(sites, tmp_path):
    with sites.start() as site:
        site.cli("policy", "set", "shop", "--sessions-max", "2")
        site.log_in("ada", "old")
        site.call("eu", "Create", idleTimeoutMs=1_000, changes={"setAuth": {"principal": "ada"}})
        expiry = time.time() + 1
        site.backup(tmp_path)
    with sites.start() as site:
        site.cli("policy", "set", "shop", "--sessions-max", "2")
        site.log_in("ada", "new")
        wait_until("the session has expired", lambda: time.time() > expiry)
        site.restore(tmp_path)
        assert site.devices("ada") == ["new", "old"]


def test_reused_key_survives_the_restore_of_a_cluster_with_two_index_keys(sites, tmp_path):
    with (
        sites.start(f"keys.id_key_file = '{new_key(tmp_path / 'id.key')}'\n") as site,
        site.nodes[0].connect() as redis,
    ):
        redis.pipeline([["SET", "reused", "old"], ["DEL", "reused"]])
        first = site.backup(tmp_path / "backups")["dir"]
    with sites.start() as site, site.nodes[0].connect() as redis:
        redis("SET", "reused", "new")
        site.restore(first)
        second = site.backup(tmp_path / "backups")["dir"]
    with sites.start() as site, site.nodes[0].connect() as redis:
        site.restore(second)
        assert [redis(command, "reused") for command in ("GET", "DEL", "GET")] == [b"new", 1, None]


def test_logout_in_the_backup_ends_a_stale_save_but_no_reusable_key(sites, tmp_path):
    keys = ["sess:" + "a" * 32, "lock"]
    saves = [["SET", key, "{}", "EX", 600] for key in keys]
    with sites.start() as site, site.nodes[0].connect() as redis:
        redis.pipeline([*saves, ["DEL", *keys]])
        site.backup(tmp_path)
    with sites.start() as site, site.nodes[0].connect() as redis:
        redis.pipeline(saves)
        site.restore(tmp_path)
        redis(*saves[0])
        assert redis("MGET", *keys) == [None, b"{}"]
