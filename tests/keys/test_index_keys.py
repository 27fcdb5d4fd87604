"""One ID has one record, whatever happens to the ID keys. The steps are those of the previous release's manual."""

import json
import re
import secrets
import shutil
from dataclasses import dataclass

from tests.adoption.api import REVOKED, Api, login, new_id
from tests.keys.key_files import configure, is_active, loaded_keys, mint, new_key
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run_combined
from tests.support.protos import DIRECTORY

CONFIG = "api.adopted_ids_allowed = true\nmembership.partition_count = 8\n"
SESSION = b'{"cookie":{"originalMaxAge":3600000},"passport":{"user":"ada"}}'
IGNORED = "sojourn_duplicate_records_ignored_total"


@dataclass
class User:
    """An Express session and an adopted one."""

    key: str
    session_id: str

    def log_out(self, cluster, node):
        with node.connect() as redis:
            assert redis("DEL", self.key) == 1
        Api(cluster, node).call("Revoke", sessionId=self.session_id, reason="logout")

    def seen_by(self, cluster, node):
        with node.connect() as redis:
            value = redis("GET", self.key)
            # A transaction finds its keys in another way.
            assert redis("MGET", self.key, "other")[0] == value
        return value, Api(cluster, node).get(self.session_id)


LIVE = (SESSION, {"card": "1"})
LOGGED_OUT = (None, REVOKED)


def arrive_in_both_regions(cluster, count):
    """Neither region has seen the other's write, so each hashes the ID by itself."""
    users = [User(f"sess:{secrets.token_hex(16)}", new_id()) for _ in range(count)]
    with cluster.wan.partitioned():
        wait_until("the regions are partitioned", lambda: is_partitioned(cluster))
        for node in cluster.nodes:
            with node.connect() as redis:
                for user in users:
                    assert redis("SET", user.key, SESSION, "EX", 3600) == "OK"
                    assert Api(cluster, node).adopt(user.session_id, "ada", card="1") == {"card": "1"}
    cluster.settle()
    return users


def is_partitioned(cluster):
    views = json.loads(cluster.cli("status", "--json"))["nodes"]
    return not any(peer["connected"] for view in views for peer in view["peers"])


def assert_all_show(cluster, users, expected):
    cluster.settle()
    for node in cluster.nodes:
        assert [user.seen_by(cluster, node) for user in users] == [expected] * len(users), node.name


def start(cluster, **keys):
    cluster.configure(CONFIG, with_wan=True)
    for node in cluster.nodes:
        configure(node, **keys)
        node.start(cluster.binaries)
    for node in cluster.nodes:
        node.wait_until_ready()
    cluster.settle()


def restart_with(node, binaries, **keys):
    node.stop()
    configure(node, **keys)
    node.start(binaries)
    node.wait_until_ready()


def back_up(cluster, directory):
    cluster.cli("namespace", "key", "-o", directory / "backup.key")
    cluster.cli("backup", directory / "backups", "--key-file", directory / "backup.key")


def rebuild(cluster, binaries):
    for node in cluster.nodes:
        node.kill()
        shutil.rmtree(node.directory / "data")
    for node in cluster.nodes:
        node.start(binaries)
    cluster.settle()


def restore(cluster, directory):
    return run_combined(*cluster.command, "restore", directory / "backups", "--key-file", directory / "backup.key")


def test_changing_the_id_key_loses_no_session_and_no_logout(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1, us=1))
    eu, us = cluster.nodes
    old, new = new_key(tmp_path / "old.key"), new_key(tmp_path / "new.key")
    start(cluster, id_key_file=old)
    restart_with(eu, binaries, id_key_file=new, other_id_key_files=[old])
    kept, *ended = arrive_in_both_regions(cluster, 4)
    for user in ended:
        user.log_out(cluster, us)
    assert_all_show(cluster, ended, LOGGED_OUT)

    for node in cluster.nodes:
        restart_with(node, binaries, id_key_file=new, other_id_key_files=None)
    assert_all_show(cluster, [kept], LIVE)
    assert Api(cluster, eu).count_sessions("ada") == 1

    with eu.connect() as redis:
        assert [redis("SET", "deleted", "old"), redis("DEL", "deleted")] == ["OK", 1]
    reused = new_id()
    Api(cluster, eu).call("Create", adoptedSessionId=reused, changes=login("bob"))
    # The backup brings the index key, although no file has the old ID key.
    back_up(cluster, tmp_path)
    rebuild(cluster, binaries)
    # Applications use the new cluster first.
    api = Api(cluster, eu)
    with eu.connect() as redis:
        assert redis("SET", "deleted", "new") == "OK"
        assert redis("SET", ended[0].key, SESSION, "EX", 3600) == "OK"
    api.call("Create", adoptedSessionId=reused, changes=login("eve", card="eve"))
    api.adopt(ended[0].session_id, "ada")
    assert "had another index key" in restore(cluster, tmp_path)
    assert eu.metric(IGNORED) == 0
    assert [len(keys["index"]) for keys in loaded_keys(cluster).values()] == [2, 2]
    assert_all_show(cluster, [kept], LIVE)
    assert_all_show(cluster, ended, LOGGED_OUT)
    assert (api.get(reused), eu.metric(IGNORED)) == ({"card": "eve"}, 1)
    api.call("EndAllSessions", DIRECTORY, principal="bob")
    assert api.get(reused) == {"card": "eve"}
    with us.connect() as redis:
        assert redis("GET", "deleted") == b"new"


def test_backup_of_the_previous_release_warns_about_its_id_key(old_binaries, binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(old_binaries, tmp_path, eu=1))
    (node,) = cluster.nodes
    start(cluster, id_key_file=new_key(tmp_path / "id.key"))
    session = cluster.call("eu", "Create")["sessionId"]
    back_up(cluster, tmp_path)
    configure(node, id_key_file=None)
    cluster.command[0] = binaries / "sojourn"
    rebuild(cluster, binaries)
    assert "add them to keys.other_id_key_files" in restore(cluster, tmp_path)
    assert Api(cluster, node).get(session) == "SESSION_NOT_FOUND"
    restart_with(node, binaries, other_id_key_files=[tmp_path / "id.key"])
    wait_until("the node finds it", lambda: Api(cluster, node).get(session) == {})


def test_finalizing_keeps_the_id_keys_of_every_node(old_binaries, binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(old_binaries, tmp_path, eu=1, us=1))
    eu, us = cluster.nodes
    start(cluster)
    sessions = []
    for node in cluster.nodes:
        restart_with(node, old_binaries, id_key_file=new_key(tmp_path / f"{node.name}.key"))
        sessions.append(cluster.call(node.region, "Create")["sessionId"])
    # The second session's key is missing until after finalizing.
    restart_with(us, binaries, id_key_file=new_key(tmp_path / "last.key"))
    restart_with(eu, binaries)
    sessions.append(cluster.call("us", "Create")["sessionId"])
    cluster.command[0] = binaries / "sojourn"
    cluster.settle()
    cluster.cli("upgrade", "finalize", "--yes")
    for node in cluster.nodes:
        assert [Api(cluster, node).get(it) for it in sessions] == [{}, "SESSION_NOT_FOUND", {}]
    assert len(set(re.findall(r"from (\S+)", cluster.cli("keys", "status")))) == 2
    restart_with(us, binaries, other_id_key_files=[tmp_path / "us-1.key"])
    wait_until("all nodes find it", lambda: all(Api(cluster, node).get(sessions[1]) == {} for node in cluster.nodes))


def test_cluster_that_is_upgraded_during_a_rotation_keeps_sessions_and_logouts(old_binaries, binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(old_binaries, tmp_path, eu=1, us=1))
    eu, us = cluster.nodes
    old, new = new_key(tmp_path / "old.key"), new_key(tmp_path / "new.key")
    start(cluster, id_key_file=old, other_id_key_files=[new])
    restart_with(eu, old_binaries, id_key_file=new, other_id_key_files=[old])
    users = arrive_in_both_regions(cluster, 16)
    before_upgrade, while_mixed, after_finalizing, kept = (users[index::4] for index in range(4))
    for user in before_upgrade:
        user.log_out(cluster, us)
    # The control: the previous release has two records, and has ended only one.
    cluster.settle()
    assert [user.seen_by(cluster, eu) for user in before_upgrade] == [LIVE] * 4

    restart_with(eu, binaries)
    cluster.command[0] = binaries / "sojourn"
    assert [user.seen_by(cluster, eu) for user in before_upgrade] == [LOGGED_OUT] * 4
    tokens = [mint(Api(cluster, node), user.session_id) for node in cluster.nodes for user in while_mixed]
    for user in while_mixed:
        user.log_out(cluster, eu)
    assert_all_show(cluster, while_mixed, LOGGED_OUT)
    assert not any(is_active(Api(cluster, us), token) for token in tokens)

    restart_with(us, binaries)
    rotate = ["keys", "rotate", "cluster", "--file", eu.directory / "cluster.key"]
    assert "run `sojourn upgrade finalize`" in run_combined(*cluster.command, *rotate, status=1)
    cluster.cli("upgrade", "finalize", "--yes")
    assert len({tuple(keys["index"]) for keys in loaded_keys(cluster).values()}) == 1
    for node in cluster.nodes:
        restart_with(node, binaries, id_key_file=new, other_id_key_files=None)
    for user in after_finalizing:
        user.log_out(cluster, us)
    assert_all_show(cluster, before_upgrade + while_mixed + after_finalizing, LOGGED_OUT)
    assert_all_show(cluster, kept, LIVE)

    with eu.connect() as redis:
        for user in kept:
            assert redis("SET", user.key, SESSION.replace(b"3600000", b"1"), "EX", 60) == "OK"
    cluster.settle()
    with us.connect() as redis:
        assert {redis("GET", user.key) for user in kept} == {SESSION.replace(b"3600000", b"1")}
