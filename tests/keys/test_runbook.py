"""Executes the runbook for a stolen node. Each thing that the thief can do beforehand must fail afterward."""

import shutil
from contextlib import closing

import grpc
import pytest

from tests.access.certificates import REVOKED as REVOKED_CERTIFICATE
from tests.access.certificates import copy_credentials
from tests.adoption.api import REVOKED, Api, login, new_id
from tests.keys.key_files import install, install_command, is_active, mint
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.pages import blocks
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import run, run_combined
from tests.support.protos import SESSIONS, GrpcClient

CONFIG = "api.adopted_ids_allowed = true\nmembership.partition_count = 8\n"
PASSWORDS = {"redis.password_file": "redis-password", "api.console_password_file": "console-password"}


def start_own_cluster(cluster, loot):
    """The thief's cluster has the same ID and the stolen keys, and therefore issues the same kind of token."""
    cluster.configure(CONFIG)
    (node,) = cluster.nodes
    shutil.copy(loot / "cluster.key", node.directory)
    node.start(cluster.binaries)
    node.wait_until_ready()
    return Api(cluster, node)


def accepts_password(node, password):
    with node.connect() as redis:
        return redis("AUTH", password) == "OK"


def test_runbook_leaves_the_thief_nothing(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3, us=1))
    cluster.configure(CONFIG)
    for node in cluster.nodes:
        settings = "".join(f'{setting} = "{node.directory}/{name}"\n' for setting, name in PASSWORDS.items())
        node.config.write_text(node.config.read_text() + settings)
        node.start(binaries)
    for node in cluster.nodes:
        node.wait_until_ready()
    cluster.settle()
    eu, _, stolen, _ = cluster.nodes
    survivors = [node for node in cluster.nodes if node is not stolen]
    session = new_id()
    Api(cluster, eu).call("Create", adoptedSessionId=session, changes=login("ada", card="1"))
    cluster.settle()

    stolen.kill()
    loot = shutil.copytree(stolen.directory, tmp_path / "loot")
    credentials = copy_credentials(stolen, tmp_path / "credentials")
    password = (loot / "redis-password").read_text().strip()
    own_cluster = stack.enter_context(Cluster(binaries, tmp_path / "thief", eu=1))
    thief = start_own_cluster(own_cluster, loot)
    thief.call("Create", adoptedSessionId=session, changes=login("ada"))

    def read_session(node):
        with closing(GrpcClient(node.grpc_port, credentials)) as client:
            return client(f"{SESSIONS}/Get", {"namespace": NAMESPACE, "sessionId": session})

    assert read_session(eu)["session"]["auth"]["principal"] == "ada"
    assert accepts_password(eu, password)
    assert is_active(Api(cluster, eu), mint(thief, session))

    work = tmp_path / "operator"
    work.mkdir()
    shutil.copy(eu.directory / "cluster.key", work)
    (work / "install-key").write_text(f"#!/bin/sh\n{install_command(cluster, 'cluster.key')}\n")
    (work / "install-key").chmod(0o700)
    files = {"CA": "ca.pem", "CERT": "client.pem", "KEY": "client.key"}
    env = {f"SOJOURN_{variable}": cluster.certificates / name for variable, name in files.items()}
    env["SOJOURN_ENDPOINTS"] = f"127.0.0.1:{eu.grpc_port}"

    def execute(*steps):
        for step in steps:
            (script,) = blocks("docs/security/compromise.md", f"sh drill {step}")
            run("bash", "-ec", script, cwd=work, env=env)

    execute("contain", "rotate", "passwords")
    for name in PASSWORDS.values():
        install(work / name, name, survivors)
    execute("review")
    for node in survivors:
        api = Api(cluster, node)
        assert api.get(session) == {"card": "1"}
        assert is_active(api, mint(api, session))
        assert not is_active(api, mint(thief, session))
        with pytest.raises(grpc.RpcError, match=REVOKED_CERTIFICATE):
            read_session(node)
        wait_until("the old password is rejected", lambda node=node: not accepts_password(node, password))

    for _ in ("its old disk", "an empty disk"):
        assert REVOKED_CERTIFICATE in run_combined("sojournd", "--config", stolen.config, status=1, timeout=DEADLINE_S)
        shutil.rmtree(stolen.directory / "data")

    execute("logout", "backup")
    assert Api(cluster, eu).get(session) == REVOKED
    restore = ["restore", work / "new-backups", "--key-file"]
    small_files = [path for path in loot.rglob("*") if path.is_file() and path.stat().st_size < 1_000]
    assert loot / "cluster.key" in small_files
    for path in small_files:
        assert "key" in run_combined(*own_cluster.command, *restore, path, status=1)
    cluster.cli(*restore, work / "new-backup.key")
