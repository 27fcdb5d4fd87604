"""Controls the load generator."""

import json
import statistics
import subprocess
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

from tests.support import tools
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.node import Node
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import exchange_line, run, running
from tests.support.web import call_api

SOURCE = Path(__file__).with_name("generator")
SITE = {"read": 65, "update": 30, "login": 3, "anonymous": 2}
# Which of them saturates a region depends on its batching.
CAPACITY_WORKERS = (90, 400, 1_500)
CAPACITY_SECONDS = 15
USERS = 2_000


@cache
def build_generator() -> Path:
    def build(directory: Path) -> None:
        tools.go()
        run("go", "vet", cwd=SOURCE)
        run("go", "build", "-buildvcs=false", "-o", directory, cwd=SOURCE)

    return tools.cached("generator", [file.read_text() for file in sorted(SOURCE.iterdir())], build) / "generator"


class Result(NamedTuple):
    outcomes: Counter[str]
    goodput_by_second: list[int]

    @property
    def goodput(self) -> float:
        return statistics.mean(self.goodput_by_second)

    @property
    def success_share(self) -> float:
        return 1 - sum(self.failures().values()) / self.outcomes.total()

    def failures(self, *operations: str) -> dict[str, int]:
        """Without arguments, those of all operations."""
        failed = {name: count for name, count in self.outcomes.items() if not name.endswith(" ok")}
        return {name: count for name, count in failed.items() if name.startswith(operations or "")}


class Load:
    """The users of one site. `control_port` replaces the nodes with a Redis server, and `command` the generator."""

    def __init__(
        self,
        cluster: Cluster,
        protocol: str = "redis",
        *,
        nodes: Sequence[Node] = (),
        is_pipelined: bool = False,
        value_bytes: int = 300,
        control_port: int = 0,
        command: Sequence[object] = (),
    ) -> None:
        self.cluster = cluster
        self.protocol = protocol
        self.logged_out: list[str] = []
        self.unconfirmed_logouts: list[str] = []
        attribute = {"redis": "redis_port", "http": "api_port", "grpc": "grpc_port"}[protocol]
        target = {
            "Protocol": protocol,
            "Pipelined": is_pipelined,
            "Ports": [control_port] if control_port else [getattr(node, attribute) for node in nodes or cluster.nodes],
            "APIKey": "" if control_port else cluster.api_key,
            "Certificates": str(cluster.certificates),
            "ClusterID": cluster.data.name,
            "ValueBytes": value_bytes,
        }
        command = command or [build_generator()]
        process = running(*command, json.dumps(target), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.process = cluster.enter_context(process)

    def run(
        self,
        seconds: int,
        rate: float = 0,
        *,
        workers: int = CAPACITY_WORKERS[0],
        mix: Mapping[str, int] = SITE,
        logouts: bool = False,
        timeout_s: int = 2,
    ) -> Result:
        """Without a rate, each worker sends requests back to back. Without workers, any number are in flight."""
        phase = {"Rate": rate, "Seconds": seconds, "Workers": workers, "Mix": mix, "Logouts": logouts}
        phase["TimeoutSeconds"] = timeout_s
        printed = json.loads(exchange_line(self.process, json.dumps(phase), seconds + DEADLINE_S))
        self.logged_out += printed["LoggedOut"]
        self.unconfirmed_logouts += printed["Unconfirmed"]
        result = Result(Counter(printed["Outcomes"]), printed["Goodput"])
        print(f"offered {rate:,.0f}, goodput {result.goodput:,.0f}: {printed['Goodput']} {result.failures()}")
        return result

    def measure_capacity(self) -> float:
        """The best of several short runs is partly luck, so it only selects the number of workers."""

        def measure(seconds: int, workers: int) -> float:
            # The first second opens connections.
            return statistics.mean(self.run(seconds, workers=workers).goodput_by_second[1:])

        return measure(CAPACITY_SECONDS, max(CAPACITY_WORKERS, key=lambda workers: measure(3, workers)))

    def reconnect(self, workers: int) -> None:
        """A closed connection is replaced after its first failure."""
        self.run(1, workers=workers, mix={"unknown": 1})

    def log_in(self, users: int = USERS, workers: int = 30) -> None:
        """Half of the users are reserved for logouts."""
        total = Counter[str]()

        def has_enough() -> bool:
            total.update(self.run(1, workers=workers, mix={"login": 1}).outcomes)
            return total["login ok"] >= users

        wait_until("the users have logged in", has_enough, timeout=DEADLINE_S + users / 1_000)

    def undone_logouts(self, node: Node) -> int:
        assert self.logged_out
        if self.protocol == "redis":
            with node.connect() as client:
                replies = client.pipeline([("GET", f"sess:{session}") for session in self.logged_out])
            return sum(reply is not None for reply in replies)

        def is_revoked(session: str) -> bool:
            fields = {"namespace": NAMESPACE, "sessionId": session}
            response = call_api(
                node.api_port, self.cluster.api_key, "sojourn.session.v1.SessionService/Get", fields, None
            )
            return b"SESSION_REVOKED" in response.body

        return sum(not is_revoked(session) for session in self.logged_out)
