"""Checks that session counts are exact, or marked as estimates."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

from tests.support.cluster import Cluster


def test_count_is_exact_on_a_slow_node_and_marked_on_a_large_one(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster, ThreadPoolExecutor() as pool:
        (node,) = cluster.start().nodes
        with node.connect() as redis:
            redis.pipeline([("SET", f"key{number}", "x") for number in range(3000)])
            redis.pipeline([("DEL", f"key{number}") for number in range(2000)])
            counts = pool.submit(lambda: {node.metric("sojourn_live_sessions") for _ in range(30)})
            # The injected fault: pauses that exceed the time budget for a sample.
            while not counts.done():
                with node.frozen():
                    time.sleep(0.06)
                time.sleep(0.01)
            assert counts.result() == {1000}
            cluster.settle()
            assert " 1000 " in cluster.cli("status")

            redis.pipeline([("SET", f"more{number}", "x") for number in range(2000)])
            assert " ~" in cluster.cli("status")
            assert json.loads(cluster.cli("status", "--json"))["nodes"][0]["live_sessions_estimated"]
