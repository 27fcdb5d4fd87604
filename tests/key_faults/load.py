"""Users who log in, use tokens and log out over Redis, HTTP and gRPC. Each region continues during a partition."""

import json
import random
import secrets
import threading
import time
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from tests.adoption.api import REVOKED, login
from tests.keys.key_files import TOKENS, key_id, published_key_ids
from tests.support.cluster import NAMESPACE
from tests.support.polling import wait_until
from tests.support.protos import SESSIONS
from tests.support.resp import Error
from tests.upgrade.transports import over_grpc, over_http
from tests.upgrade.verifying_client import RETRYABLE, UnknownOutcome

TOKEN_LIFETIME_MS = 8_000
QUORUM = {"consistency": "CONSISTENCY_LOCAL_QUORUM"}


class Users:
    """The users of one protocol in one region. `sessions` has only those whose last request was acknowledged."""

    def __init__(self, cluster, region):
        self.cluster = cluster
        self.nodes = [node for node in cluster.nodes if node.region == region]
        self.sessions = {}
        self.counts = Counter()

    def any_node(self):
        return random.choice([node for node in self.nodes if node.is_serving])

    def visit(self):
        self.sessions[self.log_in(self.any_node())] = True
        session = random.choice([it for it, is_live in self.sessions.items() if is_live])
        assert self.is_live(self.any_node(), session), "an active user was logged out"
        if random.random() < 0.4:
            del self.sessions[session]
            self.log_out(self.any_node(), session)
            self.sessions[session] = False
        self.counts["visits"] += 1


class RedisUsers(Users):
    def call(self, node, *command):
        try:
            with node.connect() as redis:
                reply = redis(*command)
        except OSError as error:
            raise UnknownOutcome from error
        if isinstance(reply, Error):
            assert reply.text.startswith(RETRYABLE), reply
            raise UnknownOutcome
        return reply

    def log_in(self, node):
        key = f"sess:{secrets.token_hex(16)}"
        assert (
            self.call(node, "SET", key, json.dumps({"cookie": {}, "passport": {"user": key[-8:]}}), "EX", 3600) == "OK"
        )
        return key

    def is_live(self, node, key):
        return self.call(node, "GET", key) is not None

    def log_out(self, node, key):
        assert self.call(node, "DEL", key) == 1


class NativeUsers(Users):
    def __init__(self, cluster, region, transport):
        super().__init__(cluster, region)
        self.transport = transport
        self.tokens = deque()

    def call(self, node, method, *allowed_reasons, **request):
        response = self.transport(node, method, {"namespace": NAMESPACE, **request})
        if response is None:
            raise UnknownOutcome
        assert "code" not in response or response["reason"] in allowed_reasons, f"{method} at {node.name}: {response}"
        return response

    def log_in(self, node):
        created = self.call(node, f"{SESSIONS}/Create", options=QUORUM)
        # A node without a replica forwards this request, which encrypts both IDs with the cluster key.
        request = {"sessionId": created["sessionId"], "changes": login(secrets.token_hex(4)), "options": QUORUM}
        rotated = self.call(self.any_node(), f"{SESSIONS}/Rotate", **request)
        self.use_tokens(rotated["sessionId"], rotated["causalToken"])
        return rotated["sessionId"]

    def use_tokens(self, session, causal_token):
        request = {
            "sessionId": session,
            "causalToken": causal_token,
            "audience": "api",
            "lifetimeMs": TOKEN_LIFETIME_MS,
        }
        minted = self.call(self.any_node(), f"{TOKENS}/Mint", **request)
        self.tokens.append((session, minted["accessToken"], int(minted["expiresAtMs"]) / 1000))
        while self.tokens and self.tokens[0][2] < time.time():
            self.tokens.popleft()
        valid = [entry for entry in self.tokens if self.sessions.get(entry[0])]
        # The oldest token is the first that a retired key would fail, and the newest the first of an unknown key.
        for _, token, expires_at in valid[:1] + valid[-1:]:
            is_active = self.call(self.any_node(), f"{TOKENS}/Introspect", accessToken=token).get("active")
            with suppress(OSError):
                anywhere = random.choice([node for node in self.cluster.nodes if node.is_serving])
                is_active = is_active and key_id(token) in published_key_ids(anywhere.operations_port)
            assert is_active or expires_at <= time.time(), "a valid token was rejected"
            self.counts["tokens"] += 1

    def is_live(self, node, session):
        return "session" in self.call(node, f"{SESSIONS}/Get", REVOKED, sessionId=session)

    def log_out(self, node, session):
        self.call(node, f"{SESSIONS}/Revoke", sessionId=session, reason="logout", options=QUORUM)


class Load:
    def __init__(self, cluster):
        self.cluster = cluster
        self.users = [RedisUsers(cluster, region) for region in cluster.regions]
        for transport in (over_http(cluster), over_grpc(cluster)):
            self.users += [NativeUsers(cluster, region, transport) for region in cluster.regions]
        self.is_stopping = threading.Event()
        self.threads = ThreadPoolExecutor(len(self.users))
        self.runs = [self.threads.submit(self._run, users) for users in self.users]

    def _run(self, users):
        # The pause leaves the restarting node some CPU time.
        while not self.is_stopping.wait(0.05):
            with suppress(UnknownOutcome):
                users.visit()

    def advance(self, visits=15):
        targets = [users.counts["visits"] + visits for users in self.users]

        def has_advanced():
            for run in self.runs:
                if run.done():
                    run.result()
            return all(users.counts["visits"] >= target for users, target in zip(self.users, targets, strict=True))

        wait_until("each protocol serves each region", has_advanced)

    def stop(self):
        self.is_stopping.set()
        for run in self.runs:
            run.result()

    def verify(self):
        """Every node must show each session as its last acknowledged request left it."""
        for users in self.users:
            assert set(users.sessions.values()) == {True, False}
            for node in self.cluster.nodes:
                assert {it: users.is_live(node, it) for it in users.sessions} == users.sessions, node.name
        print(sum((users.counts for users in self.users), Counter()))
