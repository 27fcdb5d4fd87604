"""`sojourn keys rotate`, step by step on one cluster. The suite `key_faults` repeats it under load and faults."""

import json
import os
import shlex
import shutil
from types import SimpleNamespace

import pytest

from tests.adoption.api import Api, login
from tests.keys.key_files import (
    configure,
    install,
    install_command,
    is_active,
    key_id,
    loaded_keys,
    mint,
    new_key,
    published_key_ids,
)
from tests.support.cluster import Cluster
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import run, run_combined

pytestmark = pytest.mark.scenario


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    """Only us-1 has a disk key."""
    with Cluster(binaries, directory, eu=1, us=1) as cluster:
        cluster.configure("membership.partition_count = 8\n")
        for node in cluster.nodes:
            node.config.write_text(f'{node.config.read_text()}audit.file = "{node.directory}/audit.jsonl"\n')
        us = cluster.nodes[1]
        configure(us, disk_key_file=shutil.copy(new_key(directory / "disk.key"), us.directory / "disk.key"))
        for name in ("cluster.key", "first-cluster.key"):
            shutil.copy(us.directory / "cluster.key", directory / name)
        for node in cluster.nodes:
            node.start(binaries)
        for node in cluster.nodes:
            node.wait_until_ready()
        cluster.settle()
        yield cluster


@pytest.fixture(scope="module")
def before(cluster, directory):
    """A session, its token and a backup from before all rotations."""
    api = Api(cluster, cluster.nodes[0])
    session = api.call("Create", changes=login("ada", card="1"))["sessionId"]
    cluster.cli("access", "set", "blog", "--grant=app:blog")
    cluster.cli("namespace", "key", "-o", directory / "backup.key")
    cluster.cli("backup", directory / "old-backups", "--key-file", directory / "backup.key")
    return SimpleNamespace(session=session, token=mint(api, session))


def rotate(cluster, kind, *flags, status=0, file=None):
    name = "disk.key" if kind == "disk" else "cluster.key"
    options = ["--file", file or cluster.directory / name, "--install", install_command(cluster, name)]
    return run_combined(*cluster.command, "keys", "rotate", kind, *options, *flags, status=status)


def apis(cluster):
    return [Api(cluster, node) for node in cluster.nodes]


def test_wrong_files_change_nothing(cluster, before, directory):
    foreign = new_key(directory / "foreign.key")
    content = foreign.read_text()
    assert "not the cluster key file of eu-1" in rotate(cluster, "cluster", file=foreign, status=1)
    assert "no responding node has this file" in rotate(cluster, "disk", file=foreign, status=1)
    assert "this is the cluster key file" in rotate(cluster, "disk", file=directory / "cluster.key", status=1)
    assert foreign.read_text() == content
    assert {keys["revision"] for keys in loaded_keys(cluster).values()} == {0}


def test_unusable_status_command_changes_nothing(cluster, directory):
    file = directory / "cluster.key"
    content = file.read_text()
    for command, message in [
        ("echo no such pod >&2; exit 7", "no such pod (exit status: 7)"),
        (f"cat {file}", "must print only"),
        ("echo '{\"nodes\": []}'", "must print only"),
    ]:
        output = rotate(cluster, "cluster", "--status-command", command, status=3)
        assert message in output and content.strip() not in output
    assert file.read_text() == content


def test_without_an_install_command_it_waits_for_each_copy(cluster, directory):
    command = [*cluster.command, "keys", "rotate", "cluster", "--file", directory / "cluster.key", "--wait=0s"]
    output = run_combined(*command, status=5)
    assert "step 3 needs `sojourn keys rotate signing`" in output
    assert "to keys.cluster_key_file on the nodes now" in output
    install(directory / "cluster.key", "cluster.key", cluster.nodes[:1])
    difference = "keys.cluster_key_file differs"
    wait_until("doctor sees the difference", lambda: difference in run(*cluster.command, "doctor", status=None))
    assert "waiting for us-1: 1 of 2 nodes" in run_combined(*command, status=5)


def test_concurrent_rotation_is_named_with_its_remedy(cluster, directory):
    _, us = cluster.nodes
    other = directory / "other.key"
    text = (directory / "cluster.key").read_text()
    other.write_text(text.replace(text.split('"')[-2], "ab" * 32))
    install(other, "cluster.key", [us])
    wait_until("us has it", lambda: loaded_keys(cluster)["us-1"]["revision"] == 1)
    assert "restart those that had the other" in rotate(cluster, "cluster", status=1)
    install(directory / "cluster.key", "cluster.key", [us])
    us.restart()


def test_cluster_key_is_not_retired_while_it_signs_tokens(cluster):
    assert "run `sojourn keys rotate signing`" in rotate(cluster, "cluster", "--leaked", status=1)
    assert "resume it with `sojourn keys rotate cluster`" in cluster.cli("keys", "status")


def test_signing_key_is_published_before_its_use(cluster, before):
    output = rotate(cluster, "signing", "--wait=3s", status=5)
    assert "step 1 of 3" in output
    wait_until(
        "the nodes have it", lambda: "token verifiers have fetched" in rotate(cluster, "signing", "--wait=0s", status=5)
    )
    new = loaded_keys(cluster)["eu-1"]["signing"][1]["fingerprint"]
    for api in apis(cluster):
        assert key_id(mint(api, before.session)) == key_id(before.token)
        for port in (api.node.operations_port, api.node.api_port):
            assert f"{key_id(before.token)}.{new}" in published_key_ids(port)


def test_signing_key_is_not_retired_while_a_token_needs_it(cluster, before):
    def is_held():
        output = rotate(cluster, "signing", "--jwks-cache=0s", "--token-lifetime=0s", "--wait=1s", status=5)
        return "until the old key's tokens have expired" in output

    wait_until("the nodes report the token's five minutes", is_held)
    for api in apis(cluster):
        assert is_active(api, before.token)
        assert key_id(mint(api, before.session)) != key_id(before.token)


def test_leaked_signing_key_ends_its_tokens_and_no_session(cluster, before):
    newer = mint(apis(cluster)[0], before.session)
    assert "tokens that the old key has signed become invalid" in rotate(cluster, "signing", "--leaked")
    for api in apis(cluster):
        assert [is_active(api, token) for token in (before.token, newer)] == [False, True]
        assert key_id(before.token) not in published_key_ids(api.node.operations_port)
        assert api.get(before.session) == {"card": "1"}


def test_cluster_key_rotation_resumes_and_finishes(cluster, directory):
    output = rotate(cluster, "cluster")
    assert "resuming" in output
    assert "rotated the cluster key on 2 nodes" in output
    for keys in loaded_keys(cluster).values():
        assert [key["state"] for key in keys["cluster"]] == ["retired", "active"]
    assert not list(directory.glob("*-rotation"))
    assert "has a newer version" in rotate(cluster, "cluster", file=directory / "first-cluster.key", status=1)
    wait_until("doctor is content", lambda: run(*cluster.command, "doctor", "--json", status=None).strip() == "[]")


def test_disk_key_rotates_only_where_it_is_used(cluster, before, directory):
    eu, us = cluster.nodes
    old = shutil.copy(directory / "disk.key", directory / "old-disk.key")
    assert "rotated the disk key on 1 node" in rotate(cluster, "disk")
    assert not (eu.directory / "disk.key").exists()
    assert old.read_text() not in (us.directory / "disk.key").read_text()
    us.kill()
    install(old, "disk.key", [us])
    assert_start_fails(us, "encrypted with a different key")
    install(directory / "disk.key", "disk.key", [us])
    us.restart()
    assert Api(cluster, us).get(before.session) == {"card": "1"}


def test_status_command_replaces_the_connection(cluster, directory):
    """Every other poll fails, as it does while a pod is replaced."""
    status = shlex.join(map(str, [*cluster.command, "keys", "status", "--json"]))
    options = ["--status-command", f"if mkdir {directory}/polled; then {status}; else ! rmdir {directory}/polled; fi"]
    options += ["--file", directory / "disk.key", "--install", install_command(cluster, "disk.key")]
    output = run_combined(cluster.binaries / "sojourn", "keys", "rotate", "disk", *options, cwd=cluster.binaries)
    assert "waiting for the cluster" in output
    assert "rotated the disk key on 1 node" in output


def test_disk_key_that_changes_during_a_start_is_applied_before_it_is_reported(cluster, before, directory):
    _, us = cluster.nodes
    command = [*cluster.command, "keys", "rotate", "disk", "--file", directory / "disk.key", "--wait=0s"]
    run_combined(*command, status=5)
    us.kill()
    # The node first reads this file after it has opened its database, and waits for a pipe's writer.
    api_keys = cluster.data / "api-keys.toml"
    pipe = directory / "api-keys.toml"
    os.mkfifo(pipe)
    us.config.write_text(us.config.read_text().replace(str(api_keys), str(pipe)))
    us.start(us.binaries)
    with pipe.open("w"):
        install(directory / "disk.key", "disk.key", [us])
        pipe.unlink()
        shutil.copy(api_keys, pipe)
    us.wait_until_ready()
    wait_until("the old key is retired", lambda: "step 2 of 2" in run_combined(*command, status=5))
    us.kill()
    install(directory / "disk.key", "disk.key", [us])
    us.restart()
    assert Api(cluster, us).get(before.session) == {"card": "1"}
    assert "rotated the disk key" in run_combined(*command)


def assert_start_fails(node, message):
    node.log.unlink()
    node.start(node.binaries)
    assert node.process.wait(DEADLINE_S) != 0
    assert message in node.log.read_text()


def test_old_file_is_rejected_by_a_reload_a_restart_and_a_join(cluster, before, directory):
    _, us = cluster.nodes
    install(directory / "first-cluster.key", "cluster.key", [us])
    wait_until("doctor reports it", lambda: "has revision 0" in run(*cluster.command, "doctor", status=None))
    assert not is_active(Api(cluster, us), before.token)
    us.kill()
    assert_start_fails(us, "last used with revision 6")
    (us.directory / "data").rename(directory / "data")
    assert_start_fails(us, "rotated to revision 6")
    shutil.rmtree(us.directory / "data")
    (directory / "data").rename(us.directory / "data")
    install(directory / "cluster.key", "cluster.key", [us])
    us.restart()


def test_audit_log_verifies_across_the_rotation(cluster, directory):
    log = cluster.nodes[0].directory / "audit.jsonl"
    verify = [cluster.binaries / "sojourn", "audit", "verify", log, "--json", "--cluster-key-file"]
    result = json.loads(run(*verify, directory / "cluster.key"))
    assert (result["first"], result["ends_with_retired_key"]) == (1, False)
    assert log.read_text().count('"method":"keys"') == 6
    assert "from before a rotation" in run_combined(*verify, directory / "first-cluster.key", status=1)
    verify[3] = directory / "truncated.jsonl"
    verify[3].write_text(log.read_text().splitlines(keepends=True)[0])
    assert json.loads(run(*verify, directory / "cluster.key"))["ends_with_retired_key"]


def test_new_cluster_restores_old_and_new_backups(cluster, before, directory):
    eu, us = cluster.nodes
    later = Api(cluster, eu).call("Create", changes=login("grace", card="2"))["sessionId"]
    cluster.cli("backup", directory / "new-backups", "--key-file", directory / "backup.key")
    us.kill()
    eu.config.write_text(eu.config.read_text().replace(f", '127.0.0.1:{us.grpc_port}'", ""))

    def rebuild(key_file):
        eu.kill()
        shutil.rmtree(eu.directory / "data")
        install(directory / key_file, "cluster.key", [eu])
        eu.restart()

    def restore(backups, *flags, status=0):
        options = ["--key-file", directory / "backup.key", *flags]
        return run_combined(*cluster.command, "restore", directory / backups, *options, status=status)

    rebuild("first-cluster.key")
    assert "install the latest keys.cluster_key_file" in restore("new-backups", "--skip-access-rules", status=4)
    rebuild("cluster.key")
    restore("old-backups")
    assert Api(cluster, eu).get(before.session) == {"card": "1"}
    assert "blog" in cluster.cli("access", "list")
    restore("new-backups")
    assert Api(cluster, eu).get(later) == {"card": "2"}
