"""Logins and logouts of different clusters that meet in a restore."""

import time

import pytest

from tests.adoption.api import REVOKED, Api, login, new_id
from tests.support.polling import wait_until
from tests.support.protos import DIRECTORY

CONFIG = "api.adopted_ids_allowed = true\n"
ENDINGS = ["logout", "erase"]
CLOCK_SKEW_S = 0.6


def api(site):
    return Api(site, site.nodes[0])


def end_users(site):
    for ending in ENDINGS:
        site.cli("principal", ending, ending, "--namespace", "shop")


def renew(site, session_id, user):
    return api(site).call("Rotate", sessionId=session_id, changes=login(user))["sessionId"]


def outlast_clock_skew():
    later = time.time() + CLOCK_SKEW_S
    wait_until("the clocks order the next request", lambda: time.time() > later)


def test_later_logins_survive_if_their_cluster_never_restored_the_logout(sites, tmp_path):
    with sites.start() as site:
        end_users(site)
        first = site.backup(tmp_path)["dir"]
    with sites.start() as site:
        sessions = [site.log_in(user) for user in ENDINGS]
        second = site.backup(tmp_path)["dir"]
    for commands in [[tmp_path], [first, second], [second, first]]:
        with sites.start() as site:
            for backups in commands:
                site.restore(backups)
            assert [api(site).get(it) for it in sessions] == [{}, {}]


@pytest.mark.parametrize(("eu", "others"), [(1, {}), (5, {"us": 1})], ids=["one node", "five plus one"])
def test_failback_merges_sessions_with_their_originals(sites, tmp_path, eu, others):
    with sites.start(releases=(sites.binaries,) * eu, **others) as primary, sites.start(**others) as standby:
        end_users(primary)
        copied = primary.log_in("ada")
        visit = {"addCounters": {"visits": 1}}
        api(primary).call("Update", sessionId=copied, changes=visit)
        primary.settle()
        standby.restore(primary.backup(tmp_path)["dir"])
        later = [standby.log_in(user) for user in ENDINGS]
        current = renew(standby, copied, "ada")
        api(standby).call("Update", sessionId=current, changes=visit)
        api(standby).call("EndAllSessions", DIRECTORY, principal="ada", keepSessionId=current)
        standby.settle()
        for backups in [standby.backup(tmp_path)["dir"], tmp_path]:
            assert primary.restore(backups)["conflicting"] == 0
            primary.settle()
            for node in [Api(primary, it) for it in primary.nodes]:
                assert [node.get(it) for it in [copied, current, *later]] == ["SESSION_ROTATED", {}, {}, {}]
                assert node.call("Get", sessionId=current)["session"]["counters"] == {"visits": "2"}


def test_renewal_does_not_escape_the_logout_of_a_concurrent_cluster(sites, tmp_path):
    with sites.start() as other, sites.start() as site:
        sessions = {user: site.log_in(user) for user in ENDINGS}
        end_users(other)
        other.backup(tmp_path)
        outlast_clock_skew()
        renewed = [renew(site, session_id, user) for user, session_id in sessions.items()]
        site.restore(tmp_path)
        assert [api(site).get(it) for it in renewed] == [REVOKED] * 2


def test_proof_that_was_concurrent_with_a_logout_stays_invalid(sites, tmp_path):
    with sites.start(CONFIG, us=1) as site:
        with site.wan.partitioned():
            api(site).call("EndAllSessions", DIRECTORY, principal="ada")
            outlast_clock_skew()
            proof = Api(site, site.node_in("us")).prove("ada")
        site.settle()
        site.backup(tmp_path)
    with sites.start(CONFIG) as site:
        early = new_id()
        assert api(site).adopt(early, "ada", proof=proof) == {}
        site.restore(tmp_path)
        assert api(site).get(early) == api(site).adopt(new_id(), "ada", proof=proof) == REVOKED
