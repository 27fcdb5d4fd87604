"""Logins and logouts over the HTTP port, each made at one node and then checked at all."""

import contextlib
import http.client
import itertools
import json
import random
import secrets
from collections import Counter

from checks import DEADLINE_S, require, wait_until
from verifying_client import UnknownOutcome

SESSION_METHODS = ("Create", "Get", "Update", "Rotate", "Revoke")
ENDED = ("SESSION_REVOKED",)
FINAL_STATUSES = (http.HTTPStatus.OK, http.HTTPStatus.BAD_REQUEST, http.HTTPStatus.NOT_FOUND)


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


class NativeClient:
    def __init__(self, cluster):
        self.cluster = cluster
        self.random = random.Random(0)
        self.contents = {}
        self.acknowledged = 0
        self.unknown_outcomes = Counter()

    def call(self, method, **request):
        response = self._send(self.random.choice([it for it in self.cluster.nodes if it.is_serving]), method, request)
        if response is None:
            self.unknown_outcomes[method] += 1
            raise UnknownOutcome
        require("code" not in response, f"{method} failed: {response}")
        return response

    def apply(self, step):
        session_id, expected = step(self)
        for node in self.cluster.nodes:
            self._await(node, session_id, expected)
        self.contents[session_id] = expected
        self.acknowledged += 1

    def verify(self):
        for node, (session_id, expected) in itertools.product(self.cluster.nodes, self.contents.items()):
            self._await(node, session_id, expected)

    def _await(self, node, session_id, expected):
        wait_until(
            lambda: not node.is_serving or self._read(node, session_id) == expected, f"{node.name} shows {expected}"
        )

    def _read(self, node, session_id):
        response = self._send(node, "Get", {"sessionId": session_id}) or {}
        session = response.get("session")
        if session is None:
            return (response.get("reason"),)
        require(not session["sets"] and not session["counters"], f"{node.name} shows a record's metadata")
        return session.get("auth", {}).get("principal", ""), session["attributes"].get("card", {}).get("text", "")

    def _send(self, node, method, request):
        """Returns the response or the final error, or None if the node is unavailable."""
        service = "session.v1.SessionService" if method in SESSION_METHODS else "directory.v1.DirectoryService"
        headers = {"Authorization": f"Bearer {self.cluster.api_key}", "Content-Type": "application/json"}
        connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=DEADLINE_S)
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
            body = json.dumps({"namespace": "shop", **request})
            connection.request("POST", f"/sojourn.{service}/{method}", body, headers)
            response = connection.getresponse()
            if response.status in FINAL_STATUSES:
                return json.load(response)
        return None
