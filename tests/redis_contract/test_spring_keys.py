"""The commands of Spring Session's indexed repositories. tests/spring runs the real ones."""

import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.redis_contract.test_regions import is_cut_off
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.resp import Error

two_regions = pytest.mark.parametrize("cluster", ["two_regions"], indirect=True)

TIMEOUT = "maxInactiveInterval"
LOGIN = ("sessionAttr:SPRING_SECURITY_CONTEXT", b'{"authentication":{"principal":{"username":"ada"}}}')
PRINCIPAL_INDEX = "org.springframework.session.FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME"
QUOTA = """
grant = [{ client = "*", namespaces = ["*"], roles = ["app", "operate"] }]
quota = [{ namespace = "redis", sessions_max = 1 }]
"""


def new_key(kind=""):
    return f"spring:session:sessions:{kind}{uuid.uuid4()}"


@two_regions
def test_zero_timeout_is_a_final_logout_that_listeners_can_read(cluster):
    key = new_key()
    with cluster.nodes[0].connect() as client, cluster.nodes[1].connect() as stale:
        client.pipeline([["HMSET", key, TIMEOUT, 1_800, *LOGIN], ["HMSET", key, TIMEOUT, 0]])
        assert stale("HMSET", key, TIMEOUT, 1_800) == "OK"
        assert client("HMGET", key, TIMEOUT, LOGIN[0]) == [b"0", LOGIN[1]]
        client("PEXPIRE", key, 1)
        wait_until("the key expires", lambda: stale("EXISTS", key) == 0)
        assert stale.pipeline([["HMSET", key, TIMEOUT, 1_800, *LOGIN], ["EXISTS", key]]) == ["OK", 0]


@two_regions
def test_zero_timeout_is_an_ordinary_write_without_a_logout_rule(cluster):
    with cluster.nodes[0].connect() as client:
        client.pipeline([["HSET", "app:sessions:defaults", TIMEOUT, seconds] for seconds in (1, 0, 2)])
        assert client("HGET", "app:sessions:defaults", TIMEOUT) == b"2"


@two_regions
def test_logout_wins_over_the_other_side_of_a_partition(cluster):
    saved, outlived, renewed, new_id = (new_key() for _ in range(4))
    with cluster.nodes[0].connect() as near, cluster.nodes[-1].connect() as far:
        near.pipeline([["HMSET", key, TIMEOUT, 1_800, *LOGIN] for key in (saved, outlived, renewed)])
        cluster.settle()
        with cluster.wan.partitioned():
            near.pipeline([["HMSET", key, TIMEOUT, 0] for key in (saved, outlived, renewed)])
            near("PEXPIRE", outlived, 1)
            for key in (saved, outlived):
                far.pipeline([["HMSET", key, TIMEOUT, 3_600], ["EXPIRE", key, 3_900]])
            assert far("RENAME", renewed, new_id) == "OK"
        cluster.settle()
        for client in (near, far):
            assert [client("HGET", key, TIMEOUT) for key in (saved, outlived, new_id)] == [b"0", None, None]


@two_regions
def test_abandoned_expirations_make_room(cluster):
    now_ms = time.time_ns() // 1_000_000
    with cluster.nodes[0].connect() as client:
        for key, count in (("spring:session:sessions:expirations", 2), ("other:expirations", 129)):
            client("ZADD", key, now_ms - 600_000, "recent", *(it for n in range(127) for it in (now_ms - 7_200_000, n)))
            assert client.pipeline([["ZADD", key, now_ms, "new"], ["ZCARD", key]]) == [1, count]
        assert b"abandoned_expirations:127\r\n" in client("INFO", "stats")
        in_seconds = "other:sessions:expirations"
        client.pipeline([["ZADD", in_seconds, now_ms // 1_000, member] for member in range(130)])
        assert client("ZCARD", in_seconds) == 130


@two_regions
def test_cleanup_task_recovers_a_missed_expiry_event(cluster):
    missed, renamed, new_id = (new_key("expires:") for _ in range(3))
    with cluster.nodes[0].connect() as client, cluster.nodes[0].connect() as listener:
        # No node tracks this key, because there is no subscriber yet.
        client("SET", missed, "", "PX", 1)
        wait_until("the key expires", lambda: client("EXISTS", missed) == 0)
        listener("SUBSCRIBE", "__keyevent@0__:expired")
        assert client("EXISTS", missed) == 0
        assert listener.read()[2] == missed.encode()
        # Both names are tracked, and the old one is due first.
        assert client.pipeline([["SET", renamed, "", "PX", 1_500], ["RENAME", renamed, new_id]]) == ["OK", "OK"]
        client("PEXPIRE", new_id, 1_600)
        assert listener.read()[2] == new_id.encode()


@two_regions
def test_no_expiry_event_for_a_session_that_an_unreachable_region_may_be_using(cluster):
    with cluster.nodes[0].connect() as client, cluster.nodes[0].connect() as listener, cluster.wan.partitioned():
        listener("SUBSCRIBE", "__keyevent@0__:expired")
        for stage, is_reached in ((b"begun", lambda: True), (b"detected", lambda: is_cut_off(cluster.nodes[0]))):
            wait_until(f"the partition is {stage.decode()}", is_reached)
            for key in (new_key("expires:"), b"unrelated " + stage):
                client("SET", key, "", "PX", 1)
            assert listener.read()[2] == b"unrelated " + stage
    cluster.settle()


def test_logout_works_at_the_quota(binaries, tmp_path):
    key = new_key()
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        (tmp_path / "grants.toml").write_text(QUOTA)
        cluster.start(f'access.grants_file = "{tmp_path}/grants.toml"\n')
        with cluster.nodes[0].connect() as client:
            assert client("HMSET", key, TIMEOUT, 1_800) == "OK"
            assert client("HMSET", new_key(), TIMEOUT, 0).text.startswith("OOM")
            assert client.pipeline([["HMSET", key, TIMEOUT, 0], ["HGET", key, TIMEOUT]]) == ["OK", b"0"]


def test_logout_frees_its_place_and_outlasts_a_lowered_limit_and_its_owner(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start()
    near, _, failing = cluster.nodes
    clients = {new_key(): stack.enter_context(near.connect()) for _ in range(20)}
    for key, client in clients.items():
        client("HMSET", key, TIMEOUT, 1_800, "cart", "x" * 3_000, *LOGIN)
    limits = ["--session-bytes-max", "2000", "--sessions-max", "20", "--refuse"]
    cluster.cli("policy", "set", "redis", *limits, "--consistency", "all")
    with failing.frozen(), ThreadPoolExecutor(len(clients)) as pool:
        assert set(pool.map(lambda key: clients[key]("HMSET", key, TIMEOUT, 0), clients)) == {"OK"}
    cluster.settle()
    for key, client in clients.items():
        assert client.pipeline([["EXPIRE", key, 300], ["HGET", key, TIMEOUT]]) == [1, b"0"]
    assert client("HMSET", new_key(), TIMEOUT, 1_800, *LOGIN) == "OK"


@pytest.mark.parametrize("cluster", ["two_regions", "five_nodes"], indirect=True)
def test_global_logout_finds_a_session_by_its_index_and_reports_it(cluster):
    keys = [new_key() for _ in range(10)]
    index = f"spring:session:index:{PRINCIPAL_INDEX}:grace"
    triggers = [key.replace("sessions:", "sessions:expires:").encode() for key in keys]
    metadata = ["creationTime", 1, "lastAccessedTime", 2, TIMEOUT]
    custom_user = (LOGIN[0], b'{"authentication":{"principal":{"@class":"shop.Member","login":"grace"}}}')
    with cluster.nodes[0].connect() as client, cluster.nodes[-1].connect() as listener:
        listener("SUBSCRIBE", "__keyevent@0__:del")
        for key, trigger in zip(keys, triggers, strict=True):
            login = [["HMSET", key, *metadata, 1_800, *custom_user], ["SET", trigger, "", "EX", 1_800]]
            assert client.pipeline([*login, ["SADD", index, f'"{key.rpartition(":")[2]}"']]) == ["OK", "OK", 1]
        assert cluster.cli("principal", "logout", "grace", "--namespace=redis").startswith("10 sessions ended")
        awaited = set(triggers)
        while awaited:
            awaited.discard(listener.read()[2])
        for key in keys:
            fields = client.pipeline([["HMSET", key, TIMEOUT, 1_800], ["HGETALL", key]])[1]
            assert fields == [str(it).encode() for it in (*metadata, 0)]
        assert client("EXISTS", index, *triggers) == 0


def as_script(name, key, *arguments):
    return ["EVAL", f"return redis.call('{name}', KEYS[1], unpack(ARGV))", 1, key, *arguments]


def log_in_with_pipeline(client, user, shape):
    """Returns the key of a session whose user only the index names."""
    key, new_id = new_key(), new_key()
    save = ["HMSET", key, "creationTime", 1, "lastAccessedTime", 2, TIMEOUT, 1_800]
    add = ["SADD", f"spring:session:index:{PRINCIPAL_INDEX}:{user}", key.rpartition(":")[2]]
    rename = ["RENAME", key, new_id]
    commands = {
        "commands": [save, add],
        "scripts": [as_script(*save), as_script(*add)],
        "renamed": [save, add, rename],
        "renamed_in_transaction": [["MULTI"], save, add, rename, ["EXEC"]],
    }[shape]
    assert client.pipeline(commands)[-1] in (1, "OK", ["OK", 1, "OK"])
    return new_id if rename in commands else key


@pytest.mark.parametrize("cluster", ["five_nodes"], indirect=True)
@pytest.mark.parametrize("shape", ["commands", "scripts", "renamed", "renamed_in_transaction"])
def test_pipelined_index_write_keeps_its_order_with_its_session(cluster, stack, shape):
    clients = [stack.enter_context(node.connect()) for node in cluster.nodes]
    user = f"pipelined-{shape}"
    keys = [log_in_with_pipeline(client, user, shape) for client in clients * 20]
    assert {clients[0]("HGET", key, TIMEOUT) for key in keys} == {b"1800"}
    cluster.cli("principal", "logout", user, "--namespace=redis")
    cluster.settle()
    assert [key for key in keys if clients[0]("HGET", key, TIMEOUT) == b"1800"] == []


def log_in_with_index(client, user):
    """Returns a session whose content names ada, and the reply to adding it to `user`'s index."""
    key = new_key()
    client("HMSET", key, "creationTime", 1, "lastAccessedTime", 2, TIMEOUT, 1_800, *LOGIN)
    client("EXPIRE", key, 2_100)
    client("SET", key.replace("sessions:", "sessions:expires:"), "", "EX", 1_800)
    return key, client("SADD", f"spring:session:index:{PRINCIPAL_INDEX}:{user}", key.rpartition(":")[2])


@two_regions
def test_saving_or_renaming_a_session_keeps_the_user_of_its_index(cluster):
    with cluster.nodes[0].connect() as client:
        (key, _), new_id = log_in_with_index(client, "ida"), new_key()
        cluster.cli("principal", "logout", "ada", "--namespace=redis")
        assert (
            client.pipeline([["HMSET", key, *LOGIN], ["RENAME", key, new_id], ["HMSET", new_id, *LOGIN]]) == ["OK"] * 3
        )
        assert cluster.cli("principal", "logout", "ida", "--namespace=redis").startswith("1 session ended")


@two_regions
def test_index_write_logs_its_user_in_although_the_index_has_the_session(cluster):
    with cluster.nodes[0].connect() as client:
        key, _ = log_in_with_index(client, "olga")
        # Overlapping requests switch the user twice, and neither knows the other's index.
        for user, added in [("paul", 1), ("olga", 0)]:
            assert client("SADD", f"spring:session:index:{PRINCIPAL_INDEX}:{user}", key.rpartition(":")[2]) == added
        cluster.settle()
        for user, count in [("paul", "0 sessions"), ("olga", "1 session")]:
            assert cluster.cli("principal", "logout", user, "--namespace=redis").startswith(f"{count} ended")


@two_regions
@pytest.mark.parametrize("is_indexed", [False, True], ids=["unindexed", "indexed"])
@pytest.mark.parametrize(
    ("steps", "is_logged_in"),
    [
        ("add remove", False),
        ("add clear", False),
        ("add remove rename", False),
        ("add rename remove", False),
        ("add remove save", False),
        ("add save", True),
        ("remove add", True),
        ("add remove add", True),
    ],
)
def test_transaction_orders_an_index_write_like_separate_commands(cluster, steps, is_logged_in, is_indexed):
    with cluster.nodes[0].connect() as client:
        for is_transaction in (False, True):
            indexed_user, saved_user = (uuid.uuid4().hex for _ in range(2))
            index = f"spring:session:index:{PRINCIPAL_INDEX}:{indexed_user}"
            key = new_key()
            client("HMSET", key, TIMEOUT, 1_800, *LOGIN)
            if is_indexed:
                client("SADD", index, key.rpartition(":")[2])
            commands = []
            for step in steps.split():
                new_id = new_key()
                command = {
                    "add": ["SADD", index, key.rpartition(":")[2]],
                    "remove": ["HDEL", key, LOGIN[0]],
                    "clear": ["HSET", key, LOGIN[0], ""],
                    "save": ["HSET", key, LOGIN[0], LOGIN[1].decode().replace("ada", saved_user)],
                    "rename": ["RENAME", key, new_id],
                }[step]
                commands.append(command)
                key = new_id if step == "rename" else key
            for command in [["MULTI"], *commands, ["EXEC"]] if is_transaction else commands:
                assert not isinstance(client(*command), Error)
            for user, count in [(indexed_user, int(is_logged_in)), (saved_user, 0)]:
                report = cluster.cli("principal", "logout", user, "--namespace=redis")
                assert report.startswith(f"{count} session"), f"{is_transaction=}"


@pytest.mark.parametrize("policy", [[], ["--refuse"]], ids=["evict", "refuse"])
def test_session_limit_ignores_a_username_that_the_index_corrects(binaries, stack, tmp_path, policy):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start()
    client = stack.enter_context(cluster.nodes[1].connect())
    cluster.cli("policy", "set", "redis", "--sessions-max=1", *policy, "--consistency=all")
    logins = [log_in_with_index(client, user) for user in ("ada", "1", "2", "3", "4")]
    assert [(client("HEXISTS", key, LOGIN[0]), reply) for key, reply in logins] == [(1, 1)] * len(logins)
    # A site that has switched to the default repository still has the index. The next request records the user.
    cluster.cli("policy", "set", "redis", "--sessions-max=0", "--consistency=all")
    created, reused = new_key(), new_key()
    client("HMSET", reused, TIMEOUT, 1_800, LOGIN[0], LOGIN[1].replace(b"ada", b"bob"))
    for key in (created, reused):
        client.pipeline([["HMSET", key, TIMEOUT, 1_800, *LOGIN], ["HMSET", key, "lastAccessedTime", 3]])
    assert cluster.cli("principal", "logout", "ada", "--namespace=redis").startswith("3 sessions ended")


def test_index_with_a_configured_user_or_a_rejected_login(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1)).start()
    client, listener = (stack.enter_context(cluster.nodes[0].connect()) for _ in range(2))
    cluster.cli("policy", "set", "redis", "--sessions-max=1", "--refuse")
    kept, _ = log_in_with_index(client, "joe")
    rejected, reply = log_in_with_index(client, "joe")
    assert "TOO_MANY_SESSIONS" in reply.text
    wait_until("the rejected login is deleted", lambda: client("EXISTS", rejected) == 0)
    assert client("EXISTS", kept) == 1

    cluster.cli("redis-rule", "set", "spring:", f"--principal={LOGIN[0]}.authentication.principal.username")
    key, _ = log_in_with_index(client, "kim")
    listener("SUBSCRIBE", "__keyevent@0__:del")
    cluster.cli("principal", "logout", "ada", "--namespace=redis")
    assert listener.read()[2].decode() == key.replace("sessions:", "sessions:expires:")
