"""Sends the console's support requests to a node that has no replica of some sessions."""

import json
import os
import socket
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.support.cluster import NAMESPACE, Cluster
from tests.support.console import PASSWORD, Console
from tests.support.polling import wait_until
from tests.support.provider import running_provider
from tests.support.web import call_api, fetch

EVERY_REPLICA = {"consistency": "CONSISTENCY_ALL"}
VALUE = "a private value"
SESSIONS = "sojourn.session.v1.SessionService"
DIRECTORY = "sojourn.directory.v1.DirectoryService"


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    password_file = directory / "password"
    password_file.write_text(PASSWORD)
    with running_provider(directory) as provider, Cluster(binaries, directory, eu=5, us=1) as cluster:
        cluster.configure(f'api.console_password_file = "{password_file}"\n', with_wan=True)
        for node in cluster.nodes:
            with node.config.open("a") as config:
                config.write(f'audit.file = "{node.directory}/audit.jsonl"\n{provider}')
            node.start(binaries)
        for node in cluster.nodes:
            node.wait_until_ready()
        cluster.settle()
        yield cluster


@pytest.fixture
def console(cluster):
    return Console(cluster.nodes[4])


def call(cluster: Cluster, method: str, region: str = "eu", **fields: object) -> Any:
    request = {"namespace": NAMESPACE, **fields}
    return json.loads(call_api(cluster.node_in(region).api_port, cluster.api_key, method, request).body)


def log_in(cluster: Cluster, user: str, region: str = "eu", **fields: object) -> Any:
    attributes = {"note": {"text": VALUE}, "oidc_sid": {"text": user}}
    changes = {"setAuth": {"principal": user, "level": 1}, "device": "phone", "setAttributes": attributes}
    return cluster.call(region, "Create", **{"changes": changes, "options": EVERY_REPLICA, **fields})["sessionId"]


def expect_everywhere(cluster: Cluster, user: str, *states: str, namespace: str = NAMESPACE) -> None:
    """Two of the five nodes in eu have no replica of any given session."""
    for node in cluster.nodes:
        Console(node).expect(user, *states, namespace=namespace)


def test_logouts_are_explained(cluster):
    cluster.call("eu", "Revoke", sessionId=log_in(cluster, "ada"), reason="logout")
    log_in(cluster, "ada")
    token = fetch(urlsplit(os.environ["PROVIDER_URL"]).port, "/logout-token/ada").body
    form = [("Content-Type", "application/x-www-form-urlencoded")]
    fetch(cluster.nodes[0].api_port, "/oidc/sso/backchannel-logout", form, b"logout_token=" + token)
    expect_everywhere(cluster, "ada", "oidc_logout", "logout")

    log_in(cluster, "bob")
    call(cluster, f"{DIRECTORY}/EndAllSessions", principal="bob")
    log_in(cluster, "bob")
    expect_everywhere(cluster, "bob", "active", "everywhere")

    log_in(cluster, "bob", namespace="closed")
    call(cluster, f"{DIRECTORY}/EndNamespace", namespace="closed")
    expect_everywhere(cluster, "bob", "namespace", namespace="closed")


def test_timeouts_limits_and_reuse_are_explained(cluster):
    log_in(cluster, "cy", idleTimeoutMs=1000)
    log_in(cluster, "cy", idleTimeoutMs=1000, absoluteTimeoutMs=1000)
    stolen = log_in(cluster, "cy")
    cluster.call("eu", "Rotate", sessionId=stolen, graceMs=0, options=EVERY_REPLICA)
    call(cluster, f"{SESSIONS}/Rotate", sessionId=stolen, endIfReplaced=True)
    expect_everywhere(cluster, "cy", "idle_timeout", "replaced_id", "absolute_timeout")

    call(cluster, f"{DIRECTORY}/SetPolicy", namespace="strict", policy={"sessionsMax": 1}, options=EVERY_REPLICA)
    log_in(cluster, "cy", namespace="strict")
    expect_everywhere(cluster, "cy", "active", namespace="strict")
    log_in(cluster, "cy", namespace="strict")
    expect_everywhere(cluster, "cy", "active", "sessions_max", namespace="strict")
    policy = {"idleTimeoutMs": 1000, "absoluteTimeoutMs": 1000, "tightenAtOnce": True}
    call(cluster, f"{DIRECTORY}/SetPolicy", namespace="strict", policy=policy)
    expect_everywhere(cluster, "cy", "policy_timeout", "sessions_max", namespace="strict")


def test_logout_of_the_next_user_is_not_the_cause(cluster):
    shared = log_in(cluster, "dee")
    cluster.call("eu", "Rotate", sessionId=shared, changes={"setAuth": {"principal": "eve", "level": 1}})
    expect_everywhere(cluster, "dee", "user_left")
    call(cluster, f"{DIRECTORY}/EndAllSessions", principal="eve")
    expect_everywhere(cluster, "eve", "everywhere")
    expect_everywhere(cluster, "dee", "cause_unknown")


def test_redis_sessions_are_found_and_ended(cluster, console):
    value = json.dumps({"cookie": {}, "passport": {"user": "fay"}})
    with console.node.connect() as redis:
        for name in ("deleted", "ended", "flushed"):
            redis("SET", f"sess:{name}", value, "EX", 3600)
        redis("DEL", "sess:deleted")
        console.expect("fay", "active", "active", "redis.del", namespace="redis")
        assert console.post("find-user", user="fay")["namespaces"] == ["redis"]
        reference = console.sessions("fay", "redis")[1]["reference"]
        console.post("end-session", namespace="redis", user="fay", reference=reference)
        wait_until("the key is gone", lambda: redis("GET", "sess:ended") is None)
        assert redis.text("GET", "sess:flushed") == value
        redis("FLUSHDB")
    expect_everywhere(cluster, "fay", "flushed", "console", "redis.del", namespace="redis")


@pytest.mark.parametrize(("namespace", "policy", "kept"), [(NAMESPACE, {}, 66), ("limited", {"sessionsMax": 99}, 18)])
def test_pages_cover_all_sessions_and_pruning_keeps_the_newest(cluster, console, namespace, policy, kept):
    """With a limit, the list is one record, whose 65th removal prunes all but 16 of the earlier ones."""

    def read_pages():
        return [console.sessions("gus", namespace, offset=offset) for offset in range(0, 100, 20)]

    def has_history():
        return [it.get("reason") for page in read_pages() for it in page] == ["logout"] * kept

    if policy:
        call(cluster, f"{DIRECTORY}/SetPolicy", namespace=namespace, policy=policy, options=EVERY_REPLICA)
    ids = [log_in(cluster, "gus", namespace=namespace, options={}) for _ in range(66)]
    cluster.settle()
    pages = read_pages()
    assert [len(page) for page in pages] == [20, 20, 20, 6, 0]
    assert len({it["reference"] for page in pages for it in page}) == len(ids)
    for session_id in ids:
        cluster.call("us", "Revoke", namespace=namespace, sessionId=session_id, reason="logout")
    wait_until("the history has the logouts", has_history)


def test_logout_during_a_network_partition(cluster, console):
    policy = {"writeConsistency": "CONSISTENCY_EACH_QUORUM"}
    call(cluster, f"{DIRECTORY}/SetPolicy", namespace="bank", policy=policy, options=EVERY_REPLICA)
    log_in(cluster, "hal", namespace="bank")
    local = {"consistency": "CONSISTENCY_LOCAL_ONE"}

    def confirmed(token: str) -> list[str]:
        return [it["region"] for it in console.post("watch-logout", token=token)["regions"] if it["is_complete"]]

    with cluster.wan.partitioned():
        unseen = log_in(cluster, "hal", "us", namespace="bank", options=local)
        log_in(cluster, "ida", idleTimeoutMs=1000, options=local)
        console.expect("ida", "idle")
        console.expect("hal", "active", namespace="bank")
        token = console.post("end-all-sessions", namespace="bank", user="hal")["token"]
        wait_until("only eu has confirmed", lambda: confirmed(token) == ["eu"])
        wait_until("us lags", lambda: console.post("find-user", user="hal")["lagging_regions"] == ["us"], interval=0.2)
    wait_until("both have confirmed", lambda: confirmed(token) == ["eu", "us"])
    assert call(cluster, f"{SESSIONS}/Get", "us", namespace="bank", sessionId=unseen)["reason"] == "SESSION_REVOKED"
    expect_everywhere(cluster, "hal", "everywhere", "everywhere", namespace="bank")
    expect_everywhere(cluster, "ida", "idle_timeout")


def test_logout_survives_a_closed_browser(cluster, console):
    log_in(cluster, "jo")
    console.expect("jo", "active")
    body = json.dumps({"namespace": NAMESPACE, "user": "jo"})
    headers = "".join(f"{name}: {value}\r\n" for name, value in [*console.headers, ("Content-Length", len(body))])
    with console.node.frozen(), socket.create_connection(("127.0.0.1", console.node.operations_port)) as browser:
        browser.sendall(f"POST /console/end-all-sessions HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n{body}".encode())
    expect_everywhere(cluster, "jo", "everywhere")


def test_requests_are_audited_without_private_data(cluster):
    console = Console(cluster.nodes[3])
    name = {"namespace": NAMESPACE, "user": "kim@example.com"}
    session_id = log_in(cluster, name["user"])
    console.expect(name["user"], "active")
    responses = [console.post("find-user", **name), console.sessions(name["user"])]
    reference = responses[1][0]["reference"]
    responses += [
        console.post("end-session", 404, namespace=NAMESPACE, user="another user", reference=reference),
        console.post("end-session", 400, **name, reference=session_id),
        console.post("user-sessions", 400, namespace=name["user"], user="x"),
        console.post("end-session", **name, reference=reference),
        console.post("end-all-sessions", **name),
    ]
    responses.append(console.post("watch-logout", token=responses[-1]["token"]))
    audit = console.node.directory / "audit.jsonl"
    wait_until("the audit log is written", lambda: "WatchLogout" in audit.read_text())
    lines = [json.loads(line) for line in audit.read_text().splitlines()[-8:]]
    assert {line["client"] for line in lines} == {"(console)"}
    assert [(line["method"], line["outcome"], line.get("session")) for line in lines] == [
        ("FindUser", "OK", None),
        ("ViewSessions", "OK", None),
        ("EndSession", "SESSION_NOT_FOUND", None),
        ("EndSession", "INVALID_FIELD", None),
        ("ViewSessions", "INVALID_FIELD", None),
        ("EndSession", "OK", reference),
        ("EndAllSessions", "OK", None),
        ("WatchLogout", "OK", None),
    ]
    written = json.dumps(responses) + audit.read_text() + "".join(node.log.read_text() for node in cluster.nodes)
    assert not [secret for secret in (session_id, VALUE, name["user"]) if secret in written]


def test_user_is_found_without_a_replica_and_after_a_restart(cluster):
    for namespace in ("blog", "wiki"):
        log_in(cluster, "lee", "us", namespace=namespace)
    cluster.settle()
    cluster.nodes[2].stop()
    cluster.nodes[2].restart()
    cluster.settle()
    for node in cluster.nodes:
        found = Console(node).post("find-user", user="lee")
        assert (found["namespaces"], found["is_complete"]) == (["blog", "wiki"], True), node.name


def test_cause_is_unknown_after_the_record_is_deleted(binaries, tmp_path):
    (tmp_path / "password").write_text(PASSWORD)
    config = f'api.console_password_file = "{tmp_path}/password"\n'
    config += "engine.sweep_interval_ms = 1000\nengine.removal_margin_ms = 1000\n"
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        log_in(cluster.start(config), "max", idleTimeoutMs=1000, absoluteTimeoutMs=1000)
        expect_everywhere(cluster, "max", "cause_unknown")
