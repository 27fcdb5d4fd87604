"""Logins and logouts over gRPC and HTTP, each made at one node and then checked at all."""

import itertools
import random
import secrets
from collections import Counter
from functools import partial

from tests.support.cluster import NAMESPACE
from tests.support.polling import wait_until
from tests.support.protos import DIRECTORY, SESSIONS
from tests.upgrade.verifying_client import UnknownOutcome

SESSION_METHODS = ("Create", "Get", "Update", "Rotate", "Revoke")
ENDED = ("SESSION_REVOKED",)


def login(user):
    return {"setAuth": {"principal": user, "level": 1}, "setAttributes": {"card": {"text": user}}}


def native_logins():
    """Yields steps. Each returns the ID that it affects, and what all nodes must then show for it."""
    for ending in itertools.cycle(("Revoke", "EndAllSessions", "EndSession")):
        visit = Visit()
        yield visit.create
        yield visit.log_in
        yield visit.change_user
        yield lambda client, visit=visit, ending=ending: visit.end(client, ending)
        yield visit.write_after_logout
        # A logout that one release wrote must not end a later login at the other.
        yield visit.create
        yield visit.log_in


class Visit:
    def __init__(self):
        self.user = secrets.token_hex(8)
        self.id = None

    def create(self, client):
        self.id = client.call("Create")["sessionId"]
        return self.id, ("", "")

    def log_in(self, client):
        del client.contents[self.id]
        self.id = client.call("Rotate", sessionId=self.id, changes=login(self.user))["sessionId"]
        return self.id, (self.user, self.user)

    def change_user(self, client):
        del client.contents[self.id]
        self.user = secrets.token_hex(8)
        client.call("Update", sessionId=self.id, changes=login(self.user))
        return self.id, (self.user, self.user)

    def end(self, client, method):
        del client.contents[self.id]
        reference = client.call("Get", sessionId=self.id)["session"]["feedKey"]
        requests = {
            "Revoke": {"sessionId": self.id, "reason": "logout"},
            "EndAllSessions": {"principal": self.user, "wait": {"all": True}},
            "EndSession": {"principal": self.user, "sessionRef": reference, "reason": "logout"},
        }
        client.call(method, **requests[method])
        return self.id, ENDED

    def write_after_logout(self, client):
        """A node that has not received the logout yet may accept the write, but the session must not return."""
        response = client.attempt("Update", sessionId=self.id, changes={"setAttributes": {"card": {"text": "stale"}}})
        assert "code" not in response or response["reason"] in ENDED, response
        return self.id, ENDED


class NativeClient:
    """`transport` sends a request to a node. It returns the response or a final error, or None if unavailable."""

    def __init__(self, cluster, transport):
        self.transport = transport
        self.cluster = cluster
        self.random = random.Random(0)
        self.contents = {}
        self.acknowledged = 0
        # The processes that have acknowledged a write.
        self.writers = set()
        self.unknown_outcomes = Counter()

    def attempt(self, method, **request):
        node = self.random.choice([it for it in self.cluster.nodes if it.is_serving])
        response = self._send(node, method, request)
        if response is None:
            self.unknown_outcomes[method] += 1
            raise UnknownOutcome
        if method != "Get" and "code" not in response:
            self.writers.add(node.process)
        return response

    def call(self, method, **request):
        response = self.attempt(method, **request)
        assert "code" not in response, f"{method} failed: {response}"
        return response

    def apply(self, step):
        session_id, expected = step(self)
        for node in self.cluster.nodes:
            self._await(node, session_id, expected)
        self.contents[session_id] = expected
        self.acknowledged += 1

    def verify(self):
        """Every node's first response must be the last acknowledged state of every session."""

        def responds(node, session_id, expected):
            seen = self._read(node, session_id)
            assert seen in (None, expected), node.name
            return seen

        for node, session in itertools.product(self.cluster.nodes, self.contents.items()):
            wait_until(f"{node.name} responds", partial(responds, node, *session))

    def _await(self, node, session_id, expected):
        wait_until(
            f"{node.name} shows {expected}", lambda: not node.is_serving or self._read(node, session_id) == expected
        )

    def _read(self, node, session_id):
        response = self._send(node, "Get", {"sessionId": session_id})
        if response is None:
            return None
        session = response.get("session")
        if session is None:
            return (response.get("reason"),)
        assert not session["sets"] and not session["counters"], f"{node.name} shows a record's metadata"
        return session.get("auth", {}).get("principal", ""), session["attributes"].get("card", {}).get("text", "")

    def _send(self, node, method, request):
        service = SESSIONS if method in SESSION_METHODS else DIRECTORY
        return self.transport(node, f"{service}/{method}", {"namespace": NAMESPACE, **request})
