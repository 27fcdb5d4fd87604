"""Clients that send requests through a load balancer until they are stopped."""

import json
import re
import threading
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from subprocess import PIPE
from typing import Any

import grpc

from tests.balancers.shipped import PATIENCE_S
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import exchange_line, running
from tests.support.protos import CLUSTER, SESSIONS, GrpcClient
from tests.support.resp import Argument, Client, Error, Reply

# The reply to a write whose owner stopped before it responded; see "Node failures" in redis-compatibility.md.
INTERRUPTED_WRITE = re.compile(r"TRYAGAIN .*the write may have been applied")
# As docs/deploy/load-balancers.md gives it to clients.
RETRIES = {
    "methodConfig": [
        {
            "name": [{}],
            "waitForReady": True,
            "retryPolicy": {
                "maxAttempts": 5,
                "initialBackoff": "0.2s",
                "maxBackoff": "2s",
                "backoffMultiplier": 2,
                "retryableStatusCodes": ["UNAVAILABLE"],
            },
        }
    ]
}


class Caller(threading.Thread):
    def __init__(self, cluster: Cluster, port: int) -> None:
        super().__init__(daemon=True)
        self.cluster = cluster
        self.port = port
        self.calls = 0
        self.node = ""
        self.failure = ""
        self.stopping = threading.Event()

    def stop(self) -> None:
        self.stopping.set()
        self.join(PATIENCE_S)


class GrpcCaller(Caller):
    """Reads a session repeatedly."""

    has_repeated = False

    def run(self) -> None:
        with closing(GrpcClient(self.port, self.cluster.certificates, RETRIES)) as client:
            try:
                session_id = client(f"{SESSIONS}/Create", {"namespace": "shop"})["sessionId"]
                while not self.stopping.wait(0.01):
                    self.read(client, f"{SESSIONS}/Get", {"namespace": "shop", "sessionId": session_id})
                    self.node = self.read(client, f"{CLUSTER}/GetStatus", {})["node"]["name"]
                    self.calls += 1
            except grpc.RpcError as error:
                self.failure = f"{error.code()}: {error.details()}"

    def read(self, client: GrpcClient, method: str, request: dict[str, Any]) -> Any:
        """One node is killed. If that interrupts a response, gRPC leaves it to the caller to repeat the request."""
        try:
            return client(method, request)
        except grpc.RpcError as error:
            if self.has_repeated or error.code() != grpc.StatusCode.UNAVAILABLE:
                raise
            self.has_repeated = True
            return client(method, request)


def send(redis: Client, *command: Argument) -> Reply:
    """Raises ConnectionError if the node has stopped serving."""
    reply = redis(*command)
    if isinstance(reply, Error) and reply.text.startswith("LOADING"):
        raise ConnectionError(reply.text)
    return reply


def serving_node(redis: Client, cluster: Cluster) -> str:
    _, port = send(redis, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    return next(node.name for node in cluster.nodes if node.redis_port == int(port))


class RedisCaller(Caller):
    """Writes a key and reads it back. Like Redis libraries, it reconnects when necessary."""

    # Set when a node stops. Only one write is in flight at a time, so each stop can interrupt only one.
    may_be_interrupted = False

    def run(self) -> None:
        while not self.stopping.wait(0.05) and not self.failure:
            with suppress(OSError), Client(self.port, timeout=10) as redis:
                self.use(redis)

    def use(self, redis: Client) -> None:
        node = serving_node(redis, self.cluster)
        while not self.stopping.wait(0.01):
            written = send(redis, "SET", self.port, self.calls)
            if self.may_be_interrupted and isinstance(written, Error) and INTERRUPTED_WRITE.match(written.text):
                self.may_be_interrupted = False
                continue
            replies = [written, send(redis, "GET", self.port)]
            if replies != ["OK", b"%d" % self.calls]:
                self.failure = f"SET and GET of {self.calls} at {node} returned {replies}"
                return
            self.node = node
            self.calls += 1


class HttpLoad:
    """Runs load.mjs, which uses the Node.js package."""

    def __init__(self, stack: ExitStack, script: Path, cluster: Cluster, name: str, port: int) -> None:
        self.name = name
        env = {**cluster.environment(), "SOJOURN_URL": f"https://127.0.0.1:{port}", "SOJOURN_API_KEY": cluster.api_key}
        self.process = stack.enter_context(running("node", script, env=env, stdin=PIPE, stdout=PIPE))

    def rounds(self) -> int:
        progress = json.loads(exchange_line(self.process))
        assert not progress["failures"], self.name
        return int(progress["rounds"])

    def wait_for_progress(self) -> None:
        before = self.rounds()
        wait_until(f"{self.name} continues", lambda: self.rounds() > before + 5, timeout=PATIENCE_S)
