"""Measures the CPU time for which background tasks hold a node's only worker thread, with a million users."""

import re
from datetime import datetime

from tests.stress.host_pauses import paused_seconds, recording_pauses
from tests.stress.load import Load
from tests.support.cluster import Cluster
from tests.support.polling import wait_until

USERS = 1_000_000
CPU_US_MAX = 10_000
REQUEST_TASKS = ("redis.connection", "redis.command")
# Frequent sweeps and database rewrites, and a cache that overflows.
CONFIG = """
telemetry.log_filter = "info,openraft=off,sojourn_node::long_polls=debug"
engine.sweep_interval_ms = 30_000
engine.log_age_ms_max = 120_000
engine.cache_bytes_max = "1GiB"
"""


def test_background_tasks_yield(binaries, tmp_path, monkeypatch):
    monkeypatch.setenv("TOKIO_WORKER_THREADS", "1")
    with Cluster(binaries, tmp_path, eu=2) as cluster, recording_pauses(tmp_path) as pauses:
        cluster.configure(CONFIG)
        first, newcomer = cluster.nodes
        # It would wait for its other seed.
        first.config.write_text(first.config.read_text().replace(f", '127.0.0.1:{newcomer.grpc_port}'", ""))
        first.start(binaries)
        first.wait_until_ready()
        load = Load(cluster, nodes=[first], is_pipelined=True, value_bytes=10)
        load.log_in(USERS, workers=600)
        wait_until("every user has a record", lambda: first.metric("sojourn_records") >= 2 * USERS)
        newcomer.start(binaries)
        cluster.settle(600)
        # It then catches up from the log, and its first sweep reads every record from disk.
        newcomer.kill()
        load.run(8, mix={"update": 1})
        newcomer.restart()
        load.run(45, 200, logouts=True)
        logs = first.log.read_text() + newcomer.log.read_text()
    polls = []
    for time, task, cpu_us in re.findall(r'(\S+) DEBUG .* task="(.+)" cpu_us=(\d+)', logs):
        end = datetime.fromisoformat(time).timestamp()
        polls.append((int(cpu_us) - round(1e6 * paused_seconds(pauses, end - int(cpu_us) / 1e6, end)), task))
    polls.sort()
    longest = {task: cpu_us for cpu_us, task in polls}
    print(f"longest polls, in microseconds: {longest}")
    assert max(cpu_us for cpu_us, task in polls if task not in REQUEST_TASKS) <= CPU_US_MAX
