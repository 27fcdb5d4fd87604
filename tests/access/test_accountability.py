"""Who changed what: values in the audit log, named console operators, and the end of a revoked client's connections."""

import json
import signal
import socket

import pytest

from tests.access.rules import SMALL, command, key_id
from tests.support.audit import AuditLog
from tests.support.cluster import Cluster
from tests.support.console import JSON, PASSWORD, Console
from tests.support.polling import wait_until
from tests.support.web import fetch

GRANTS = """
[[grant]]
client = "operator"
namespaces = ["*"]
roles = ["app", "watch", "export", "admin", "operate"]
[[grant]]
client = "shop"
namespaces = ["shop", "blog", "redis"]
roles = ["app"]
"""
REDIS_USERS = ["shop", "cart", "wiki"]


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    password = directory / "password"
    password.write_text(PASSWORD)
    (directory / "grants.toml").write_text(GRANTS)
    settings = f"api.console_password_file = '{password}'\naccess.grants_file = '{directory}/grants.toml'\n"
    settings += "".join(f"redis.users.{user} = '{password}'\n" for user in REDIS_USERS)
    with Cluster(binaries, directory, eu=1) as cluster:
        cluster.configure(f"{SMALL}{settings}api.metrics_need_login = true\napi.token_clients.gateway = '{password}'\n")
        cluster.audit = AuditLog(cluster.nodes[0])
        cluster.nodes[0].start(binaries)
        cluster.nodes[0].wait_until_ready()
        yield cluster


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def create_operator(cluster, name, *grants):
    if grants:
        cluster.cli("access", "set", name, *(f"--grant={grant}" for grant in grants))
    return command(cluster, "eu", "api-key", "create", name)["key"]


def reload_grants(cluster, text):
    reloads = cluster.nodes[0].log.read_text().count("reloaded the grants file")
    (cluster.directory / "grants.toml").write_text(text)
    cluster.nodes[0].process.send_signal(signal.SIGHUP)
    wait_until("it is reloaded", lambda: cluster.nodes[0].log.read_text().count("reloaded the grants file") > reloads)


def test_settings_changes_have_their_values(cluster, node):
    audit = cluster.audit
    cluster.cli("policy", "set", "bank", "--sessions-max", "3", "--write-consistency", "local-quorum")
    cluster.cli("policy", "set", "bank", "--idle", "2h")
    cluster.cli("access", "set", "batch", "--grant", "app:shop")
    cluster.cli("access", "revoke", "batch")
    cluster.cli("redis-rule", "set", "cart:", "--after-delete", "never")
    key = create_operator(cluster, "batch")
    console = Console(node)
    console.post("log-filter", 400, log_filter="pasted=secret=text")
    console.post("log-filter", log_filter="info,h2=off")

    assert audit.find(method="SetLogFilter", client="(console)", outcome="OK")["values"]["new"] == "info,h2=off"
    assert audit.find(method="SetPolicy", namespace="bank")["values"] == {
        "old": {"sessions_max": 3, "write_consistency": "CONSISTENCY_LOCAL_QUORUM"},
        "new": {"idle_timeout_ms": 7_200_000},
    }
    assert audit.find(method="SetGrants")["values"] == {"old": [{"role": "app", "namespaces": "shop"}], "new": []}
    assert audit.find(method="SetRedisRule", session="cart:")["values"]["new"]["after_delete"] == "never"
    assert audit.find(method="CreateApiKey")["values"]["new"] == {"client": "batch", "expires_at_ms": None}
    assert not [secret for secret in (key.split("_")[-1], "pasted") if secret in audit.file.read_text()]
    audit.verify()


def test_each_console_action_needs_its_role(cluster, node):
    for namespace in ("shop", "blog"):
        cluster.call("eu", "Create", namespace=namespace, changes={"setAuth": {"principal": "kim", "level": 1}})
    reader = Console(node, create_operator(cluster, "rita", "read:shop"))
    assert reader.post("find-user", user="kim")["namespaces"] == ["shop"]
    (session,) = reader.sessions("kim")
    fields = {"namespace": "shop", "user": "kim", "reference": session["reference"], "session_id": "x"}
    fields |= {"node": node.name, "action": "reweight", "weight": 2, "log_filter": "info", "token": ""}
    for action in (
        "end-session",
        "end-all-sessions",
        "erase-user",
        "explain",
        "api-keys",
        "plan",
        "change",
        "log-filter",
    ):
        reader.post(action, 403, **fields)
    for action in ("user-sessions", "watch-erasure"):
        reader.post(action, 403, **{**fields, "namespace": "blog"})
    assert fetch(node.operations_port, "/console/events", reader.headers).status == 403
    cluster.audit.find(client="rita", method="ErasePrincipal", outcome="NOT_GRANTED")

    operator = Console(node, create_operator(cluster, "otto", "operate"))
    operator.post("find-user", 403, user="kim")
    operator.post("api-keys")
    operator.post("change", 204, **fields)
    assert cluster.audit.find(client="otto", method="ChangeNodes")["values"]["new"]["weight"] == 2


def test_key_without_its_own_grant_cannot_log_in(cluster, node):
    reload_grants(cluster, GRANTS + '[[grant]]\nclient = "*"\nroles = ["operate"]\n')
    body = json.dumps({"password": create_operator(cluster, "anyone")}).encode()
    assert fetch(node.operations_port, "/console/login", [JSON], body).status == 403
    reload_grants(cluster, GRANTS)


def test_revocation_ends_a_console_login_permanently(cluster, node):
    key = create_operator(cluster, "ada", "operate")
    first = Console(node, key)
    cluster.cli("access", "revoke", "ada")
    cluster.cli("access", "set", "ada", "--grant", "operate")
    first.post("api-keys", 401)

    shared = Console(node)
    logins = [Console(node, key) for _ in range(70)]
    logins[-1].post("api-keys")
    cluster.cli("api-key", "revoke", key_id(key))
    logins[-1].post("api-keys", 401)
    shared.post("api-keys")


@pytest.mark.parametrize("user", ["cart", "wiki"])
def test_revoked_redis_client_is_disconnected(cluster, node, stack, user):
    reload_grants(cluster, GRANTS + f'[[grant]]\nclient = "{user}"\nnamespaces = ["redis"]\nroles = ["app"]\n')
    idle, subscribed, in_multi, not_reading, switched = clients = [
        stack.enter_context(node.connect()) for _ in range(5)
    ]
    for client in clients:
        client.text("AUTH", user, PASSWORD)
    subscribed.text("SUBSCRIBE", "news")
    in_multi.text("MULTI")
    switched.text("AUTH", "shop", PASSWORD)
    not_reading.text("SET", "large", "x" * 500_000)
    not_reading.send([["GET", "large"]] * 40)
    not_reading.socket.recv(1, socket.MSG_PEEK)

    if user == "cart":
        cluster.cli("access", "revoke", user)
    else:
        reload_grants(cluster, GRANTS)
    wait_until("one client is left", lambda: "connected_clients:1\r" in switched.text("INFO", "clients"), timeout=5)
    for client in (idle, subscribed, in_multi):
        with pytest.raises(ConnectionError):
            client.read()
    assert switched.text("DEL", "large") == 1
