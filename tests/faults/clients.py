"""The workloads. Each client stays with one node, even an unready one, and retries nothing."""

import http.client
import itertools
import json
import random
import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from tests.faults.linearizability import Operation, Step
from tests.faults.oracle import Absent, Ledger, Session
from tests.faults.region import DOWN_AFTER_S, MASTER_NAME
from tests.support.cluster import NAMESPACE
from tests.support.node import Node
from tests.support.resp import Client, Reply, ReplyError

# The time within which healthy nodes must serve normally again.
RECOVERY_S = 2
TIMEOUT_S = 4
ERROR_BACKOFF_S = 0.1
# Enough keys that every node owns some.
COUNTERS = [f"counter:{index}" for index in range(16)]
LOCKS = [f"lock:{index}" for index in range(16)]
VERSIONS_PER_SESSION = 3
# These errors state that the command did not run. After any other error, its outcome is unknown.
REJECTIONS = ("LOADING", "READONLY", "NOREPLICAS", "MISCONF")
QUORUM = {"consistency": "CONSISTENCY_LOCAL_QUORUM"}

_tokens = itertools.count(1)


def express_session(key: str, version: int) -> str:
    """It has a user, so storing it also updates that user's list of sessions."""
    return json.dumps({"passport": {"user": key[-8:]}, "version": version})


class Request(NamedTuple):
    action: str
    start: float
    end: float
    error: str | None


class SessionClient(ABC):
    """Writes its own sessions, and reads those of all clients."""

    def __init__(self, node: Node, ledger: Ledger) -> None:
        self.node = node
        self.ledger = ledger
        self.requests: list[Request] = []
        self.session: Session | None = None
        self.actions: list[Callable[[], None]] = [self.write, self.read_recent, self.read_any]

    @abstractmethod
    def create(self) -> str: ...

    @abstractmethod
    def save(self, session_id: str, version: int) -> None: ...

    @abstractmethod
    def log_out(self, session_id: str) -> None: ...

    @abstractmethod
    def read(self, session: Session) -> None: ...

    @abstractmethod
    def close(self) -> None:
        """The next request reconnects."""

    def step(self) -> None:
        action = random.choice(self.actions) if self.ledger.writes else self.write
        self.measure(action.__name__, action)

    def measure(self, name: str, action: Callable[[], None]) -> bool:
        start = time.monotonic()
        error = None
        try:
            action()
        except ReplyError as reply:
            error = str(reply)
        except (OSError, http.client.HTTPException) as failure:
            error = type(failure).__name__
            self.close()
        self.requests.append(Request(name, start, time.monotonic(), error))
        if error:
            time.sleep(ERROR_BACKOFF_S)
        return not error

    def audit(self) -> bool:
        """Reads everything once more, to find lost writes. Returns false if a request fails."""
        return all(self.measure("audit", partial(self.read, session)) for session in self.ledger.sessions)

    def write(self) -> None:
        session = self.session
        # A failed write may still take effect later, so it must be its session's last.
        self.session = None
        if session is None:
            session = Session(self.create(), [time.monotonic()])
            self.ledger.sessions.append(session)
            self.session = session
        elif len(session.acknowledged_at) < VERSIONS_PER_SESSION:
            self.save(session.id, len(session.acknowledged_at))
            session.acknowledged_at.append(time.monotonic())
            # Some sessions stay live until the end.
            self.session = session if random.random() < 0.8 else None
        else:
            session.is_logout_sent = True
            self.log_out(session.id)
            session.logged_out_at = time.monotonic()
        self.ledger.writes.append(session)

    def read_recent(self) -> None:
        self.read(random.choice(self.ledger.writes[-3:]))

    def read_any(self) -> None:
        self.read(random.choice(self.ledger.sessions))

    def judge(self, session: Session, result: int | Absent, as_of: float) -> None:
        if violation := session.violation(result, as_of):
            self.ledger.violations.append(f"{self.node.name} {violation}")


class RedisClient(SessionClient):
    """Also uses locks and counters."""

    def __init__(self, node: Node, ledger: Ledger) -> None:
        super().__init__(node, ledger)
        self.connection: Client | None = None
        self.actions += [self.increment, self.lock, self.unlock]

    def connect(self) -> Client:
        self.connection = self.connection or Client(self.node.redis_port, TIMEOUT_S)
        return self.connection

    def close(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def create(self) -> str:
        key = f"sess:{secrets.token_hex(16)}"
        self.save(key, 0)
        return key

    def save(self, session_id: str, version: int) -> None:
        self.connect().text("SET", session_id, express_session(session_id, version), "EX", 1_800)

    def log_out(self, session_id: str) -> None:
        self.connect().text("DEL", session_id)

    def read(self, session: Session) -> None:
        start = time.monotonic()
        value = self.connect().text("GET", session.id)
        self.judge(session, Absent.SESSION if value is None else json.loads(value)["version"], start)

    def increment(self) -> None:
        self.record("INCR", random.choice(COUNTERS))

    def lock(self) -> None:
        self.record("SETNX", random.choice(LOCKS), next(_tokens))

    def unlock(self) -> None:
        self.record("GETDEL", random.choice(LOCKS))

    def audit(self) -> bool:
        return super().audit() and all(self.measure("audit", partial(self.record, "INCR", key)) for key in COUNTERS)

    def record(self, command: str, key: str, token: int = 0) -> None:
        connection = self.connect()
        operation = Operation([Step(command, key, token)], time.monotonic_ns(), node=self.node.name)
        is_rejected = False
        try:
            operation.results = [int(connection.text(command, key, *([token] if token else [])) or 0)]
        except ReplyError as error:
            is_rejected = str(error).startswith(REJECTIONS)
            raise
        finally:
            operation.end_ns = time.monotonic_ns()
            if not is_rejected:
                self.ledger.histories[key].append(operation)


class ControlClient(RedisClient):
    """Asks its host's sentinel for the master before each command, so it fails over as early as any client could."""

    def __init__(self, node: Node, ledger: Ledger, sentinel_port: int) -> None:
        super().__init__(node, ledger)
        self.sentinel_port = sentinel_port
        self.master: Reply = None

    def connect(self) -> Client:
        with Client(self.sentinel_port, DOWN_AFTER_S) as sentinel:
            master = sentinel.text("SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME)
        if master != self.master:
            self.close()
            self.master = master
        self.connection = self.connection or Client(int(master[1]), DOWN_AFTER_S)
        return self.connection


class HttpClient(SessionClient):
    """Writes at LOCAL_QUORUM, the lowest level that survives a crash, and reads at that level or the default one."""

    def __init__(self, node: Node, ledger: Ledger, api_key: str) -> None:
        super().__init__(node, ledger)
        self.headers = {"Authorization": f"Bearer {api_key}", "Content-Type": "application/json"}
        self.connection = http.client.HTTPConnection("127.0.0.1", node.api_port, timeout=TIMEOUT_S)

    def close(self) -> None:
        self.connection.close()

    def call(self, method: str, **fields: object) -> Any:
        body = json.dumps({"namespace": NAMESPACE, "options": QUORUM, **fields}).encode()
        self.connection.request("POST", f"/sojourn.session.v1.SessionService/{method}", body, self.headers)
        response = self.connection.getresponse()
        message = json.loads(response.read())
        if response.status != 200:
            raise ReplyError(message.get("reason") or message["code"])
        return message

    def create(self) -> str:
        return str(self.call("Create", changes={"setAttributes": {"version": {"text": "0"}}})["sessionId"])

    def save(self, session_id: str, version: int) -> None:
        try:
            self.call("Update", sessionId=session_id, changes={"setAttributes": {"version": {"text": str(version)}}})
        except ReplyError as error:
            if str(error) == "SESSION_NOT_FOUND":
                self.ledger.violations.append(f"{self.node.name} did not find a live session to update")
            raise

    def log_out(self, session_id: str) -> None:
        self.call("Revoke", sessionId=session_id, reason="logout")

    def read(self, session: Session) -> None:
        # A default read is eventually consistent, but a node that falls behind must stop serving in time.
        options, lag_max = random.choice([(QUORUM, 0), ({}, RECOVERY_S)])
        as_of = time.monotonic() - lag_max
        try:
            attributes = self.call("Get", sessionId=session.id, options=options)["session"]["attributes"]
        except ReplyError as error:
            if str(error) not in ("SESSION_NOT_FOUND", "SESSION_REVOKED"):
                raise
            self.judge(session, Absent.SESSION, as_of)
        else:
            self.judge(session, int(attributes["version"]["text"]), as_of)
