"""What a cluster records when this release bootstraps it, and how nodes report their build."""

import json
import re

from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run, run_combined


def test_new_cluster_is_finalized_and_its_minority_stops(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=5, us=2)).start()
    status = json.loads(cluster.cli("status", "--json"))
    assert ({node["minority"] for node in status["nodes"]}, status["notices"]) == ({"stop"}, [])
    assert json.loads(cluster.cli("upgrade", "status", "--json"))["state"] == "finalized"
    survivors = cluster.nodes[3:5]
    for node in set(cluster.nodes) - set(survivors):
        node.kill()
    wait_until("the minority has stopped", lambda: not any(node.is_ready() for node in survivors))
    assert all("cannot reach a majority" in node.log.read_text() for node in survivors)


def test_version_and_commit_are_reported_everywhere(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1)).start()
    build = run(binaries / "sojournd", "--version").strip().removeprefix("sojournd ")
    version, commit = re.fullmatch(r"(\S+) \(([0-9a-f]{8}(?:-dirty)?)\)", build).groups()
    assert run(binaries / "sojourn", "--version").startswith(f"sojourn {version} ({commit[:8]}")
    assert f"Version: {build}" in cluster.cli("status")
    assert build in cluster.cli("upgrade", "status")
    assert cluster.nodes[0].metric("sojourn_build_info", f'version="{version}",commit="{commit}"') == 1


def test_commands_report_a_missing_role(binaries, tmp_path, stack):
    grants = tmp_path / "grants.toml"
    grants.write_text("[[grant]]\nclient = '*'\nnamespaces = ['*']\nroles = ['admin']\n")
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1))
    cluster.configure(f"access.grants_file = '{grants}'")
    cluster.nodes[0].start(binaries)
    cluster.nodes[0].wait_until_ready()
    for words in (["status"], ["finalize", "--yes"]):
        assert "NOT_GRANTED" in run_combined(*cluster.command, "upgrade", *words, status=4)
