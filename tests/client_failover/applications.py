"""Runs Redis libraries with the code blocks of the Redis guide."""

import json
import shutil
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any

from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.pages import blocks
from tests.support.polling import wait_until
from tests.support.processes import exchange_line, run, running

HERE = Path(__file__).resolve().parent
PASSWORD = "failover-test-password"
LIBRARIES = ("ioredis", "node-redis", "Jedis")
JEDIS = (
    "redis.clients:jedis:6.2.0",
    "redis.clients.authentication:redis-authx-core:0.1.1-beta2",
    "org.apache.commons:commons-pool2:2.12.1",
    "org.slf4j:slf4j-api:1.7.36",
    "com.google.code.gson:gson:2.13.1",
    "org.json:json:20250517",
)
PROGRESS_ROUNDS = 30


def _node_command(cluster: Cluster, settings: str, directory: Path) -> list[object]:
    nodes = [{"host": "127.0.0.1", "port": node.redis_port} for node in cluster.nodes]
    inputs = f"const nodes = {json.dumps(nodes)};\nconst password = process.env.PASSWORD;\n"
    (directory / "settings.mjs").write_text(f"{inputs}{settings}export {{ redis }};\n")
    (directory / "node_modules").symlink_to(tools.npm("redis@5.12.5", "ioredis@5.11.1"))
    return ["node", shutil.copy(HERE / "load.mjs", directory)]


def _java_command(cluster: Cluster, settings: str, directory: Path) -> list[object]:
    options = ["--class-path", tools.maven(*JEDIS), "-XX:TieredStopAtLevel=1"]
    source = directory / "Load.java"
    source.write_text(
        (HERE / source.name).read_text().replace("// The test inserts the guide's settings here.", settings)
    )
    store = directory / "trust.p12"
    ca_file = cluster.certificates / "ca.pem"
    run("keytool", "-importcert", "-noprompt", "-file", ca_file, "-keystore", store, "-storepass", PASSWORD)
    options += [f"-Djavax.net.ssl.trustStore={store}", f"-Djavax.net.ssl.trustStorePassword={PASSWORD}"]
    return ["java", *options, source, *(f"127.0.0.1:{node.redis_port}" for node in cluster.nodes)]


class Application:
    """Each of its workers repeats rounds of SET, GET and INCR, and retries nothing itself."""

    def __init__(self, cluster: Cluster, library: str) -> None:
        self.cluster = cluster
        self.library = library
        directory = cluster.directory / library
        directory.mkdir()
        self.log = directory / "log"
        (settings,) = blocks("docs/guides/redis.md", "(js|java) played", library)
        command = (_java_command if library == "Jedis" else _node_command)(cluster, settings, directory)
        env = {"PASSWORD": PASSWORD, "NODE_EXTRA_CA_CERTS": cluster.certificates / "ca.pem"}
        log = cluster.enter_context(self.log.open("w"))
        process = running(*command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        self.process = cluster.enter_context(process)
        self.wait_for_progress()

    def _report(self) -> Any:
        line = exchange_line(self.process)
        assert line, self.log.read_text()
        return json.loads(line)

    def node(self) -> Node | None:
        port = self._report().get("port")
        return next((node for node in self.cluster.nodes if node.redis_port == port), None)

    def failures(self) -> Counter[str]:
        return Counter(self._report()["failures"])

    def wait_for_progress(self) -> None:
        """Waits for every worker, so that a command that hangs is noticed."""
        goals = [rounds + PROGRESS_ROUNDS for rounds in self._report()["rounds"]]
        wait_until(
            f"{self.library} makes progress",
            lambda: all(rounds >= goal for rounds, goal in zip(self._report()["rounds"], goals, strict=True)),
            timeout=20,
            interval=0.1,
        )
