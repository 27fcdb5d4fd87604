"""A local cluster outlives the file of its binary, which a rebuild or an upgrade replaces."""

import shutil

from tests.support.cluster import Cluster


def test_up_restarts_a_node_after_its_binary_was_replaced(binaries, tmp_path):
    shutil.copy(binaries / "sojourn", tmp_path)
    with Cluster(tmp_path, tmp_path / "cluster", eu=1) as cluster:
        session_id = cluster.up().call("eu", "Create")["sessionId"]
        (tmp_path / "sojourn").unlink()
        shutil.copy(binaries / "sojourn", tmp_path)
        cluster.cli("node", "restart", "eu-1")
        cluster.settle()
        assert "session" in cluster.call("eu", "Get", sessionId=session_id)
