"""A restore undoes no logout that it can know, and ends no session that the cluster has."""

import json
import time

import pytest

from tests.adoption.api import REVOKED, Api, login, new_id
from tests.backup.sites import DAY_S, redis
from tests.support.polling import wait_until
from tests.support.protos import DIRECTORY

CONFIG = "api.adopted_ids_allowed = true\nengine.sweep_interval_ms = 500\n"
SESSION = json.dumps({"cookie": {"originalMaxAge": None}, "passport": {"user": "ada"}}, separators=(",", ":"))
RETROACTIVE = ["--absolute", "1h", "--tighten-at-once"]


def api(site):
    return Api(site, site.nodes[0])


def policy(site):
    return api(site).call("GetPolicy", DIRECTORY)["policy"]


def test_logouts_older_than_their_tombstones_stay_final(sites, tmp_path):
    live, expired, *deleted = keys = [f"sess:{new_id()}" for _ in range(22)]
    survivors = [("EXISTS", live), ("EXISTS", expired, *deleted)]
    with sites.start(CONFIG, days_ahead=0) as site:
        redis(site, *(("SET", key, SESSION) for key in keys))
        first = site.backup(tmp_path)["dir"]
        redis(site, ("DEL", *deleted), ("EXPIRE", expired, 60))
        second = site.backup(tmp_path)["dir"]
        site.clock.set_clock_offset(95 * DAY_S)
        inspections = [("SOJOURN.INSPECT", key) for key in keys[1:]]
        wait_until("the tombstones are gone", lambda: {it[0] for it in redis(site, *inspections)} == {b"unknown"})
        counts = site.restore(tmp_path)
        assert (redis(site, *survivors), counts["ended"]) == ([1, 0], 20)
    for commands in [[tmp_path], [first, second]]:
        with sites.start(CONFIG, days_ahead=95) as site:
            for backups in commands:
                site.restore(backups)
            assert redis(site, *survivors) == [1, 0]


def test_logout_before_the_restore_is_remembered_through_another_rebuild(sites, tmp_path):
    live, revoked, *deleted = keys = [f"{prefix}:{new_id()}" for prefix in ["sess", "sess", "sess", "custom"]]
    with sites.start() as site:
        native = site.log_in("ada")
        redis(site, *(("SET", key, SESSION, "EX", 600) for key in keys))
        site.backup(tmp_path)
    with sites.start() as site, sites.start() as rebuilt_again:
        api(site).attempt("Revoke", sessionId=native, reason="logout")
        api(site).within("redis").attempt("Revoke", sessionId=revoked, reason="logout")
        assert redis(site, ("DEL", *deleted)) == [0]
        for cluster in [site, rebuilt_again]:
            cluster.restore(tmp_path)
            assert not cluster.is_live(native)
            assert redis(cluster, *(("EXISTS", key) for key in [live, revoked, *deleted])) == [1, 0, 0, 0]
            cluster.backup(tmp_path)


def test_restored_logouts_end_what_was_adopted_or_imported_first(sites, tmp_path):
    with sites.start(CONFIG) as site:
        for namespace in ["shop", "redis"]:
            site.cli("principal", "logout", "ada", "--namespace", namespace)
        site.cli("namespace", "logout", "cleared")
        site.backup(tmp_path)
    with sites.start(CONFIG) as site:
        shop = api(site)
        adopted, renewed, anonymous = (new_id() for _ in range(3))
        assert shop.adopt(adopted, "ada") == shop.adopt(renewed, "ada") == {}
        renewed = shop.call("Rotate", sessionId=renewed, changes=login("ada"))["sessionId"]
        assert shop.within("cleared").adopt(anonymous, "", int(time.time() * 1000)) == {}
        imported = f"sess:{new_id()}"
        [[_, version, *_]] = redis(site, ("SOJOURN.INSPECT", imported))
        assert redis(site, ("SOJOURN.CAS", imported, version, 600_000, "STRING", SESSION)) == [1]
        later = site.log_in("ada")
        site.restore(tmp_path)
        assert [shop.get(adopted), shop.get(renewed), shop.within("cleared").get(anonymous)] == [REVOKED] * 3
        assert (redis(site, ("EXISTS", imported)), shop.get(later)) == ([0], {})


def test_login_proofs_work_across_a_rebuild(sites, tmp_path):
    with sites.start(CONFIG) as site:
        earlier = api(site).prove("ada")
        site.cli("principal", "logout", "ada", "--namespace", "shop")
        later = api(site).prove("ada")
        site.backup(tmp_path)
    with sites.start(CONFIG, days_ahead=1) as site:
        proofs = [earlier, later, api(site).prove("ada")]
        site.restore(tmp_path)
        assert [bool(api(site).check(new_id(), "ada", proof)) for proof in proofs] == [False, True, True]


@pytest.mark.parametrize("flags", [RETROACTIVE, ["--sessions-max", "1"]], ids=["timeout", "limit"])
def test_old_policy_ends_no_live_session(sites, tmp_path, flags):
    with sites.start() as site:
        site.cli("policy", "set", "shop", *flags)
        original = policy(site)
        site.backup(tmp_path)
    with sites.start(days_ahead=0) as site:
        request = {"changes": login("ada"), "idleTimeoutMs": 36_000_000}
        sessions = [site.call("eu", "Create", **request)["sessionId"] for _ in range(2)]
        site.clock.set_clock_offset(7_200)
        assert "were not restored" in site.fails("restore", tmp_path, status=0)
        assert [api(site).get(it) for it in sessions] == [{}, {}]
    with sites.start() as site:
        site.cli("policy", "set", "shop", "--idle", "1h")
        assert site.restore(tmp_path)["policies_not_tightened"] == 1
    with sites.start() as site:
        assert (site.restore(tmp_path)["policies_not_tightened"], policy(site)) == (0, original)


@pytest.mark.parametrize("timeout", ["--absolute", "--idle"])
def test_policy_that_was_loosened_again_ends_no_live_session(sites, tmp_path, timeout):
    with sites.start() as target, sites.start() as source:
        session_id = target.log_in("ada")
        source.cli("policy", "set", "shop", timeout, "1s", "--tighten-at-once")
        expired = time.time() + 1
        wait_until("the policy would have expired the session", lambda: time.time() > expired)
        source.cli("policy", "set", "shop", timeout, "12h")
        source.backup(tmp_path)
        assert target.restore(tmp_path)["policies_not_tightened"] == 1
        assert api(target).get(session_id) == {}


def test_restored_rule_ends_a_stale_write_that_preceded_it(sites, tmp_path):
    saves = [("SET", f"login:{user}", json.dumps({"user": user}), "EX", 600) for user in ("ada", "bob")]
    with sites.start() as site:
        site.cli("redis-rule", "set", "login:", "--after-delete=never", "--principal=user")
        redis(site, *saves, ("DEL", "login:ada"))
        site.cli("principal", "logout", "bob", "--namespace=redis")
        site.backup(tmp_path)
    with sites.start() as site:
        redis(site, *saves)
        site.restore(tmp_path)
        assert redis(site, *saves, ("EXISTS", "login:ada", "login:bob"))[-1] == 0


def test_old_policy_ends_no_session_of_a_newer_backup(sites, tmp_path):
    with sites.start() as site:
        session_id = site.call("eu", "Create", idleTimeoutMs=36_000_000)["sessionId"]
        site.cli("policy", "set", "shop", *RETROACTIVE)
        first = site.backup(tmp_path)["dir"]
        site.cli("policy", "set", "shop", "--absolute", "12h")
        second = site.backup(tmp_path)["dir"]
    with sites.start(days_ahead=0) as site:
        site.clock.set_clock_offset(7_200)
        site.restore(first)
        site.restore(second)
        assert api(site).get(session_id) == {}


def test_earlier_cluster_changes_no_session_of_its_successor(sites, tmp_path):
    reused = new_id()
    with sites.start(CONFIG) as site:
        site.cli("policy", "set", "shop", "--sessions-max", "1")
        site.call("eu", "Create", adoptedSessionId=reused, changes=login("ada", card="ada"))
        first = site.backup(tmp_path)["dir"]
    with sites.start(CONFIG) as site:
        site.call("eu", "Create", adoptedSessionId=reused)
        sessions = [reused, site.log_in("bob"), site.log_in("bob")]
        second = site.backup(tmp_path)["dir"]
    for commands in [[tmp_path], [second, first]]:
        with sites.start() as site:
            for backups in commands:
                site.restore(backups)
            assert [api(site).get(it) for it in sessions] == [{}] * 3


def test_restored_session_displaces_no_login(sites, tmp_path):
    with sites.start() as lost, sites.start() as site:
        for cluster in [lost, site]:
            cluster.cli("policy", "set", "shop", "--sessions-max", "1", "--refuse")
        old = lost.log_in("ada")
        new = site.log_in("ada")
        lost.backup(tmp_path)
        site.restore(tmp_path)
        assert [site.is_live(new), site.is_live(old)] == [True, False]


def test_restore_during_a_partition_tightens_no_policy(sites, tmp_path):
    with sites.start() as site:
        site.cli("policy", "set", "shop", "--sessions-max", "1")
        site.backup(tmp_path)
    with sites.start(us=1) as site:
        us = Api(site, site.node_in("us"))
        with site.wan.partitioned():
            sessions = [us.call("Create", changes=login("ada"))["sessionId"] for _ in range(2)]
            site.restore(tmp_path, "--region", "eu")
        site.settle()
        assert [us.get(it) for it in sessions] == [{}, {}]


@pytest.mark.parametrize("ending", ["logout", "erase"])
def test_restored_logout_spares_later_logins_in_a_partitioned_region(sites, binaries, tmp_path, ending):
    def observe(node):
        with node.node.connect() as connection:
            return [node.get(it) for it in [native, proven, unproven]], connection("EXISTS", key)

    proven, unproven, key = new_id(), new_id(), f"sess:{new_id()}"
    with sites.start(CONFIG) as site:
        for namespace in ["shop", "redis"]:
            site.cli("principal", ending, "ada", "--namespace", namespace)
        site.backup(tmp_path)
    with sites.start(CONFIG, releases=(binaries,) * 5, us=1) as site:
        us = Api(site, site.node_in("us"))
        with site.wan.partitioned(), us.node.connect() as connection:
            site.restore(tmp_path, "--region", "eu")
            native = us.call("Create", changes=login("ada"))["sessionId"]
            assert us.adopt(proven, "ada", proof=us.prove("ada")) == us.adopt(unproven, "ada") == {}
            connection("SET", key, SESSION, "EX", 600)
        site.settle()
        if ending == "erase":
            # A sweep covers all pending erasures.
            site.cli("principal", "erase", "bob", "--namespace", "shop", "--wait", "erased")
        assert [observe(Api(site, node)) for node in site.nodes] == [([{}, {}, REVOKED], 1)] * 6
        assert api(site).count_sessions("ada") == 2
        site.backup(tmp_path)
    with sites.start(CONFIG) as site:
        site.restore(tmp_path)
        assert observe(api(site)) == ([{}, {}, REVOKED], 1)


def test_renewal_of_a_restored_session_does_not_escape_a_newer_backup(sites, tmp_path):
    with sites.start(us=1) as site, site.wan.partitioned():
        session_id = site.log_in("ada")
        first = site.backup(tmp_path, "--region", "eu")["dir"]
        Api(site, site.node_in("us")).call("EndAllSessions", DIRECTORY, principal="ada")
        # This backup has the logout, but no tombstone for the session.
        second = site.backup(tmp_path, "--region", "us")["dir"]
    with sites.start() as site:
        site.restore(first)
        renewed = api(site).call("Rotate", sessionId=session_id, changes=login("ada"))["sessionId"]
        site.restore(second)
        assert api(site).get(renewed) == REVOKED


def test_every_delete_of_an_absent_session_key_is_remembered(sites):
    deletes = [["DEL"], ["GETDEL"], ["EXPIRE", 0], ["PEXPIREAT", 1], ["GETEX", "EXAT", 1]]
    with sites.start() as site:
        flushed = [f"sess:{new_id()}" for _ in deletes]
        redis(site, *(("SET", key, SESSION) for key in flushed), ("FLUSHDB",))
        for (command, *options), hidden in zip(deletes, flushed, strict=True):
            for key, state in [(hidden, b"deleted"), (f"sess:{new_id()}", b"deleted"), ("plain", b"unknown")]:
                assert redis(site, (command, key, *options), ("SOJOURN.INSPECT", key))[1][0] == state, command
