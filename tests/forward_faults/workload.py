"""A seeded workload that records every acknowledged logout."""

import base64
import json
import random
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any, NamedTuple

import grpc

from tests.support.cluster import NAMESPACE, Cluster
from tests.support.node import Node
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.protos import DIRECTORY, SESSIONS, GrpcClient
from tests.support.resp import ReplyError
from tests.support.session_table import get_live_sessions, key_of
from tests.support.web import fetch

# Killing a node must not lose an acknowledged write.
DURABLE = {"consistency": "CONSISTENCY_LOCAL_QUORUM", "durability": "DURABILITY_SYNCED"}
SESSIONS_PER_USER_MAX = 2
TIMEOUT_MS = 3_600_000
REQUEST_ERRORS = (grpc.RpcError, OSError, ReplyError)


class Session(NamedTuple):
    id: str
    key: str
    created_at_ms: int


class Logout(NamedTuple):
    kind: str
    session: Session


class Workload:
    """Each action uses one node, and is abandoned if a request fails. Only one thread may run actions."""

    def __init__(self, cluster: Cluster, provider_port: int, seed: int) -> None:
        self.cluster = cluster
        self.provider_port = provider_port
        self.rng = random.Random(seed)
        self.clients: dict[Node, GrpcClient] = {}
        # The workload chooses the IDs, so that it also knows the sessions of unacknowledged requests.
        self.session_ids: set[str] = set()
        self.residents: list[Session] = []
        self.reused_keys = [self.new_id("reused:") for _ in range(5)]
        self.logouts: list[Logout] = []
        self.rounds = 0

    def client(self, node: Node) -> GrpcClient:
        if node not in self.clients:
            client = GrpcClient(node.grpc_port, self.cluster.certificates)
            self.clients[node] = self.cluster.enter_context(closing(client))
        return self.clients[node]

    def call(self, node: Node, method: str, **fields: object) -> Any:
        try:
            return self.client(node)(method, {"namespace": NAMESPACE, **fields}, DEADLINE_S)
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.UNAVAILABLE:
                # The channel would back off for longer than a restart takes.
                self.clients.pop(node).close()
            raise

    def write(self, node: Node, method: str, **fields: object) -> Any:
        return self.call(node, method, options=DURABLE, **fields)

    def new_name(self) -> str:
        return self.rng.randbytes(16).hex()

    def new_id(self, prefix: str = "") -> str:
        session_id = prefix + self.new_name()
        self.session_ids.add(session_id)
        return session_id

    def login(self, node: Node, user: str, **attributes: str) -> Session:
        session_id = self.new_id()
        values = {name: {"text": text} for name, text in {"it's\0": '"\0', **attributes}.items()}
        changes = {"setAuth": {"principal": user, "level": 1}, "setAttributes": values}
        created = self.write(node, f"{SESSIONS}/Create", adoptedSessionId=session_id, changes=changes)
        return Session(session_id, key_of(created["session"]), int(created["session"]["createdAtMs"]))

    def redis_login(self, node: Node, user: str, **fields: str) -> Session:
        session_id = self.new_id("sess:")
        with node.connect() as redis:
            redis.text("SET", session_id, json.dumps({"user": user, **fields}), "PX", TIMEOUT_MS)
        stored = self.call(node, f"{SESSIONS}/Get", sessionId=session_id)["session"]
        return Session(session_id, key_of(stored), int(stored["createdAtMs"]))

    def login_twice(self, node: Node, user: str, **fields: str) -> list[Session]:
        return [self.login(node, user, **fields), self.redis_login(node, user, **fields)]

    def record(self, kind: str, *sessions: Session) -> None:
        self.logouts += [Logout(kind, session) for session in sessions]

    def run_round(self) -> None:
        """Tries each action that concerns only one user."""
        actions: list[Callable[[Node], None]] = [self.revoke, self.end_session, self.log_out_globally, self.delete]
        actions += [self.log_out_at_provider, self.exceed_limit, self.revoke_resident]
        actions += [self.add_resident, self.update_resident, self.reuse_key] * 3
        self.rng.shuffle(actions)
        for action in actions:
            with suppress(*REQUEST_ERRORS):
                action(self.rng.choice([node for node in self.cluster.nodes if node.is_serving]))
        self.rounds += 1

    def add_resident(self, node: Node) -> None:
        self.residents.append(self.login_twice(node, self.new_name())[0])

    def update_resident(self, node: Node) -> None:
        value = base64.b64encode(self.rng.randbytes(8)).decode()
        changes = {
            "setAttributes": {"shared": {"data": value}},
            "addCounters": {"visits": 1},
            "changeSets": [{"name": "cart", "add": [value]}],
        }
        # Few sessions, so that both sides of a network partition write the same ones.
        for session in self.residents[:3]:
            self.write(node, f"{SESSIONS}/Update", sessionId=session.id, changes=changes, touch=True)

    def reuse_key(self, node: Node) -> None:
        key = self.rng.choice(self.reused_keys)
        commands: list[Any] = [("DEL", key), ("SET", key, self.rng.randbytes(8)), ("PEXPIRE", key, 1)]
        commands += [("SET", key, "expiring", "PX", TIMEOUT_MS), ("PEXPIRE", key, 2 * TIMEOUT_MS)]
        with node.connect() as redis:
            redis.pipeline(self.rng.choices(commands, k=3))

    def revoke(self, node: Node) -> None:
        session = self.login(node, self.new_name())
        self.write(node, f"{SESSIONS}/Revoke", sessionId=session.id, reason="logout")
        self.record("Revoke", session)

    def revoke_resident(self, node: Node) -> None:
        if self.residents:
            session = self.residents.pop(self.rng.randrange(len(self.residents)))
            self.write(node, f"{SESSIONS}/Revoke", sessionId=session.id, reason="logout")
            self.record("Revoke", session)

    def end_session(self, node: Node) -> None:
        user = self.new_name()
        session = self.login(node, user)
        for listed in self.call(node, f"{DIRECTORY}/ListSessions", principal=user)["sessions"]:
            self.write(
                node, f"{DIRECTORY}/EndSession", principal=user, sessionRef=listed["sessionRef"], reason="device"
            )
            self.record("EndSession", session)

    def log_out_globally(self, node: Node) -> None:
        user = self.new_name()
        sessions = self.login_twice(node, user)
        self.write(node, f"{DIRECTORY}/EndAllSessions", principal=user)
        self.record("global", *sessions)

    def log_out_at_provider(self, node: Node) -> None:
        sid = self.new_name()
        session = self.login(node, self.new_name(), oidc_sid=sid)
        form = b"logout_token=" + fetch(self.provider_port, f"/logout-token/{sid}").body
        headers = [("Content-Type", "application/x-www-form-urlencoded")]
        if fetch(node.api_port, "/oidc/sso/backchannel-logout", headers, form).status == 200:
            self.record("OIDC", session)

    def exceed_limit(self, node: Node) -> None:
        user = self.new_name()
        sessions = [self.login(node, user) for _ in range(SESSIONS_PER_USER_MAX + 1)]
        # The response does not say which session was evicted.
        results = self.call(node, f"{SESSIONS}/BatchGet", sessionIds=[it.id for it in sessions])["results"]
        for session, result in zip(sessions, results, strict=True):
            if result.get("error", {}).get("metadata", {}).get("revoke_reason") == "sessions_max":
                self.record("limit", session)

    def delete(self, node: Node) -> None:
        session = self.redis_login(node, self.new_name())
        with node.connect() as redis:
            if redis.text("DEL", session.id):
                self.record("DEL", session)

    def set_policy(self, node: Node, absolute_timeout_ms: int = TIMEOUT_MS) -> None:
        policy = {"sessionsMax": SESSIONS_PER_USER_MAX, "adoptedIdsAllowed": True}
        if absolute_timeout_ms < TIMEOUT_MS:
            policy |= {"absoluteTimeoutMs": absolute_timeout_ms, "tightenAtOnce": True}
        self.write(node, f"{DIRECTORY}/SetPolicy", policy=policy)

    def tighten_policy(self, node: Node) -> None:
        # Nobody reads this session, because a read would write its tombstone.
        session = self.login(node, self.new_name())
        probe = self.login(node, self.new_name())
        self.set_policy(node, absolute_timeout_ms=1_000)
        wait_until("the policy applies", lambda: not get_live_sessions(self.client(node), NAMESPACE, [probe.id]))
        self.set_policy(node)
        self.record("policy", session, probe)
        self.residents.clear()

    def log_out_namespace(self, node: Node) -> None:
        sessions = self.login_twice(node, self.new_name())
        self.write(node, f"{DIRECTORY}/EndNamespace")
        self.record("namespace", *sessions, *self.residents)
        self.residents.clear()

    def flush(self, node: Node) -> None:
        session = self.redis_login(node, self.new_name())
        with node.connect() as redis:
            redis.text("FLUSHDB")
        self.record("FLUSHDB", session)
        self.residents.clear()

    def erase(self, node: Node, user: str) -> None:
        self.write(node, "sojourn.directory.v1.ErasureService/ErasePrincipal", principal=user)
