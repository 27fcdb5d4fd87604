"""The Python package's routing while a region has nodes of both releases."""

import subprocess
from pathlib import Path

from tests.python.package import PACKAGE, REQUIREMENTS
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import exchange_line, running


def test_a_client_routes_to_the_upgraded_nodes(old_binaries, binaries, tmp_path):
    with Cluster(old_binaries, tmp_path, eu=4) as cluster:
        first, second, _, last = cluster.start().nodes
        command = [tools.venv(*REQUIREMENTS), Path(__file__).with_name("routing_client.py")]
        urls = [f"http://127.0.0.1:{node.api_port}" for node in (first, last)]
        env = {"PYTHONPATH": PACKAGE / "src", "SOJOURN_API_KEY": cluster.api_key}
        client = cluster.enter_context(running(*command, *urls, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        for node, release, count in ((first, binaries, 1), (second, binaries, 2), (first, old_binaries, 0)):
            node.stop()
            node.start(release)
            node.wait_until_ready()
            cluster.settle()
            # The second URL stays on the old release, which names no nodes.
            expected = [str(count), "0"]
            wait_until("it has the routes", lambda it=expected: exchange_line(client, "", DEADLINE_S).split() == it)
