"""What a consumer gets from one node after a pause."""

import base64
import shutil
from collections import Counter

import pytest

from tests.feed.consumer import Consumer, login, logout, restart, write
from tests.support.cluster import Cluster
from tests.support.polling import wait_until

CONFIG = """
api.feed_expiry_interval_ms = 200
engine.clock_offset_max_ms = 50
engine.removal_margin_ms = 0
engine.sweep_interval_ms = 1000
redis.namespace = "shop"
redis.prefix = [{ starts_with = "listed:", listed = true }]
"""


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=1) as cluster:
        yield cluster.start(CONFIG)


def test_restart_keeps_users_and_reports_each_expiry_once(cluster, binaries):
    everyone = Consumer(cluster, "everyone").paused()
    ada = Consumer(cluster, "ada", "--principal", "ada", "--values").paused()
    idle = {login(cluster, f"idle{n}", idleTimeoutMs=1000)[1]: f"idle{n}" for n in range(20)}
    ended = {}
    for name in ("bob", "ada"):
        session, key = login(cluster, name, note=f"first of {name}")
        write(cluster, session, f"second of {name}")
        logout(cluster, session)
        ended[key] = name
    shared, shared_key = login(cluster, "bob")
    write(cluster, shared, "third of bob")
    cluster.call("eu", "Update", sessionId=shared, changes={"setAuth": {"principal": "ada"}})
    (node,) = cluster.nodes
    wait_until(
        "the idle content is dropped", lambda: node.metric("sojourn_expired_sessions_total", "idle") == len(idle)
    )
    restart(node, binaries)

    with everyone.connected():
        everyone.wait_for("expired", idle)
        # A later expiry shows that no repetition is still to come.
        idle[login(cluster, "last", idleTimeoutMs=1000)[1]] = "last"
        everyone.wait_for("expired", idle)
    assert Counter((it["key"], it["principal"]) for it in everyone.events("expired")) == Counter(idle.items())
    assert {it["key"]: it["principal"] for it in everyone.events("revoked")} == ended
    assert not everyone.events("missed")
    shown = ada.catch_up("changed", [shared_key]).output.read_text()
    assert "first of ada" in shown and "second of ada" in shown
    assert "bob" not in shown


def test_catching_up_reads_the_log_once(cluster, binaries):
    consumer = Consumer(cluster, "backlog", "--values").paused()
    (node,) = cluster.nodes
    count, size = 4000, 512
    with node.connect() as redis:
        redis.pipeline([("SET", f"key{n}", "v" * size) for n in range(count)])
    restart(node, binaries)
    before = node.metric("sojourn_log_read_bytes_total")
    with consumer.connected():
        wait_until("the backlog has arrived", lambda: len(consumer.events("created")) == count, interval=0.2)
    ratio = (node.metric("sojourn_log_read_bytes_total") - before) / (count * size)
    print(f"log bytes read per byte of values delivered: {ratio:.2f}")
    assert 1 <= ratio <= 3


@pytest.mark.parametrize(("kind", "options"), [("created", []), ("state", ["--states"])])
def test_values_reveal_no_redis_session_id(cluster, kind, options):
    name, member, value = "listed:secret-session-id", "indexed-session-id", "visible-value"
    with cluster.nodes[0].connect() as redis, Consumer(cluster, kind, "--values", *options).connected() as consumer:
        redis.pipeline([("SET", name, value), ("SADD", "index", member), ("ZADD", "deadlines", 1, member)])
        assert redis.text("KEYS", "listed:*") == [name]
        consumer.wait_for(kind, [login(cluster, "last")[1]])
        redis("DEL", name, "index", "deadlines")
    shown = consumer.output.read_text()
    found = [
        text for text in (name, member, value) if text in shown or base64.b64encode(text.encode()).decode() in shown
    ]
    assert found == [value]


def test_recreated_key_has_a_higher_generation(cluster):
    consumer = Consumer(cluster, "generations").paused()
    with cluster.nodes[0].connect() as redis:
        for command in (("SET", "again", 1), ("DEL", "again"), ("SET", "again", 2)):
            redis(*command)
    *events, _ = consumer.catch_up("created", [login(cluster, "last")[1]]).events()
    assert [event["event"] for event in events] == ["created", "revoked", "created"]
    assert len({event["key"] for event in events}) == 1
    assert events[0]["generation"] <= events[1]["generation"] < events[2]["generation"]


def test_anonymous_creation_names_no_later_user(cluster):
    consumer = Consumer(cluster, "anonymous").paused()
    session = cluster.call("eu", "Create")["sessionId"]
    cluster.call("eu", "Update", sessionId=session, changes={"setAuth": {"principal": "kim"}})
    key = base64.b64decode(cluster.call("eu", "Get", sessionId=session)["session"]["feedKey"]).hex()
    events = [event for event in consumer.catch_up("changed", [key]).events() if event["key"] == key]
    assert [(event["event"], event["principal"]) for event in events] == [("created", None), ("changed", "kim")]


def test_expiry_is_reported_although_the_key_was_written_again(cluster):
    consumer = Consumer(cluster, "reused").paused()
    with cluster.nodes[0].connect() as redis:
        redis("SET", "reused", 1, "PX", 50)
        wait_until("the key has expired", lambda: redis("GET", "reused") is None)
        redis("SET", "reused", 2)
    *events, _ = consumer.catch_up("created", [login(cluster, "last")[1]]).events()
    assert [event["event"] for event in events] == ["created", "expired", "created"]
    assert events[0]["generation"] == events[1]["generation"] < events[2]["generation"]


def test_flushed_and_emptied_keys_end(cluster):
    events = Consumer(cluster, "flushed").paused()
    with cluster.nodes[0].connect() as redis:
        redis.pipeline([("SET", "flushed", 1, "EX", 4), ("FLUSHDB",)])
        with events.connected():
            wait_until("the key has ended", lambda: events.events("revoked") or events.events("expired"))
        assert [event["reason"] for event in events.events("revoked")] == ["namespace"]
        with Consumer(cluster, "emptied", "--states").connected() as table:
            redis.pipeline([("HSET", "hash", "field", 1), ("SADD", "set", 1)])
            wait_until("both keys are live", lambda: len(table.live_table()) == 2, interval=0.2)
            redis.pipeline([("HDEL", "hash", "field"), ("SREM", "set", 1)])
            wait_until("both keys have ended", lambda: not table.live_table(), interval=0.2)


def test_cursor_of_another_cluster_reports_a_gap_and_skips_nothing(cluster, binaries, tmp_path):
    consumer = Consumer(cluster, "rebuilt").paused()
    with Cluster(binaries, tmp_path, eu=1) as rebuilt:
        consumer.cluster = rebuilt.start()
        consumer.catch_up("created", [login(rebuilt, f"user{n}")[1] for n in range(20)])
    assert consumer.events("missed")


def test_imported_session_is_a_login(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        (node,) = cluster.start().nodes
        _, key = login(cluster, "ada")
        export, key_file = str(tmp_path / "export"), str(tmp_path / "key")
        cluster.cli("namespace", "key", "-o", key_file)
        cluster.cli("namespace", "export", "shop", "-o", export, "--key-file", key_file)
        node.kill()
        shutil.rmtree(node.directory / "data")
        node.restart()
        consumer = Consumer(cluster, "import").paused()
        cluster.cli("namespace", "import", export, "--key-file", key_file)
        (event,) = consumer.catch_up("created", [key]).events("created")
    assert (event["principal"], event["changed"]["login_changed"]) == ("ada", True)
