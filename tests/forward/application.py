"""Causes session events in one namespace, and starts their consumers."""

import base64
import random
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.cluster import NAMESPACE, Cluster
from tests.support.forwarder import Forwarder
from tests.support.processes import running

PARTITIONS = 4
FAST_FEED = f"""
membership.partition_count = {PARTITIONS}
api.feed_cursor_interval_ms = 100
api.feed_expiry_interval_ms = 100
"""
ODD_TEXT = "\"'\\\0\n\t\u2028🙂"
ODD_BYTES = base64.b64encode(b'\xff\0"\xc3').decode()
ODD_JSON = '["\\u0000", 1e999]'
ODD_ATTRIBUTES = {ODD_TEXT: {"text": ODD_TEXT}, "bytes": {"data": ODD_BYTES}, "json": {"json": ODD_JSON}}
ODD_ATTRIBUTES_IN_EVENTS = {
    ODD_TEXT: {"text": ODD_TEXT},
    "bytes": {"data_base64": ODD_BYTES},
    "json": {"json": None, "json_text": ODD_JSON},
}


def incompressible(size: int, seed: int = 0) -> dict[str, Any]:
    return {"blob": {"data": base64.b64encode(random.Random(seed).randbytes(size)).decode()}}


class Session(NamedTuple):
    id: str
    key: str


@dataclass
class Application:
    cluster: Cluster
    directory: Path
    stack: ExitStack
    namespace: str = NAMESPACE

    def call(self, method: str, **fields: object) -> Any:
        return self.cluster.call("eu", method, namespace=self.namespace, **fields)

    def log_in(self, principal: str = "ada", attributes: object = None, **fields: object) -> Session:
        changes = {"setAuth": {"principal": principal, "level": 1}, "setAttributes": attributes or {}}
        created = self.call("Create", changes=changes, **fields)
        return Session(created["sessionId"], base64.b64decode(created["session"]["feedKey"]).hex())

    def update(self, session: Session, attributes: object) -> None:
        self.call("Update", sessionId=session.id, changes={"setAttributes": attributes})

    def log_out(self, session: Session) -> str:
        self.call("Revoke", sessionId=session.id, reason="logout")
        return session.key

    def cli(self, *words: str) -> str:
        return self.cluster.cli(*words, "--namespace", self.namespace)

    def spawn(self, *words: object, **options: Any) -> subprocess.Popen[str]:
        command = [*self.cluster.command, *words, "--namespace", self.namespace]
        return self.stack.enter_context(running(*command, **options))

    def forwarder(self, *options: object) -> Forwarder:
        return self.stack.enter_context(Forwarder(self.cluster, self.directory, *options, namespace=self.namespace))
