"""Each rotation under load in two regions, with a network partition and a killed node in its middle step."""

import shutil

import pytest

from tests.key_faults.load import Load
from tests.keys.key_files import configure, install, loaded_keys, new_key, wait_for_change
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run_combined

# With a replication factor of three, eu forwards requests. Only eu has disk keys, so the cluster key encrypts us.
REGIONS = {"eu": 5, "us": 2}


@pytest.mark.parametrize("kind", ["cluster", "signing", "disk"])
def test_rotation_loses_no_session_logout_or_token(binaries, tmp_path, stack, kind):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, **REGIONS))
    cluster.configure("membership.partition_count = 16\n", with_wan=True)
    eu = [node for node in cluster.nodes if node.region == "eu"]
    shutil.copy(eu[0].directory / "cluster.key", tmp_path)
    install(new_key(tmp_path / "disk.key"), "disk.key", eu)
    new_key(tmp_path / "id.key")
    for node in cluster.nodes:
        disk_key = node.directory / "disk.key" if node in eu else None
        configure(node, disk_key_file=disk_key, id_key_file=tmp_path / "id.key")
        node.start(binaries)
    for node in cluster.nodes:
        node.wait_until_ready()
    cluster.settle()
    first_keys = loaded_keys(cluster)["eu-1"][kind]
    load = Load(cluster)
    stack.callback(load.is_stopping.set)
    load.advance()

    file = tmp_path / ("disk.key" if kind == "disk" else "cluster.key")
    nodes = eu if kind == "disk" else cluster.nodes
    victim = eu[1]

    def rotate():
        # With no waiting periods, only the nodes' reports keep the old signing key.
        options = ["--file", file, "--jwks-cache=0s", "--token-lifetime=0s", "--wait=0s"]
        return run_combined(*cluster.command, "keys", "rotate", kind, *options, status=None)

    def take_step():
        """Leaves every other node one step behind."""
        text, before = file.read_text(), loaded_keys(cluster)
        wait_until("the command takes a step", lambda: rotate() and file.read_text() != text, interval=0.2)
        install(file, file.name, nodes[1::2])
        wait_for_change(cluster, before, nodes[1::2])
        load.advance()
        return before

    def finish_step(before):
        install(file, file.name, nodes[::2])
        wait_for_change(cluster, before, nodes[::2])

    if kind != "disk":
        finish_step(take_step())
    with cluster.wan.partitioned():
        before = take_step()
        victim.kill()
        finish_step(before)
        load.advance()
        text = file.read_text()
        assert f"waiting for {victim.name} (no response)" in rotate()
        assert file.read_text() == text
        victim.restart()
    finish_step(take_step())
    assert f"rotated the {kind} key on {len(nodes)} nodes" in rotate()
    load.advance()
    load.stop()

    cluster.restart_together(binaries)
    load.verify()
    for node in nodes:
        (active,) = (key for key in loaded_keys(cluster)[node.name][kind] if key["state"] != "retired")
        assert active not in first_keys
