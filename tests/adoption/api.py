"""The requests with which a package switches from its previous store."""

import json
import os
import secrets
import time

from tests.support.cluster import NAMESPACE
from tests.support.polling import wait_until
from tests.support.protos import DIRECTORY, SESSIONS
from tests.support.web import call_api, fetch

ADOPTIONS = "sojourn.directory.v1.AdoptionService"
HOUR_MS = 3_600_000
SWITCHED_AT_MS = int(time.time() * 1000) - HOUR_MS
REVOKED = "SESSION_REVOKED"


class Api:
    """One node's HTTP port."""

    def __init__(self, cluster, node, namespace=NAMESPACE):
        self.cluster = cluster
        self.node = node
        self.namespace = namespace

    def within(self, namespace):
        return Api(self.cluster, self.node, namespace)

    def attempt(self, method, service=SESSIONS, **fields):
        """Returns the response, or the error's reason and metadata."""
        request = {"namespace": self.namespace, **fields}
        response = call_api(self.node.api_port, self.cluster.api_key, f"{service}/{method}", request)
        body = json.loads(response.body)
        return body if response.status == 200 else {"error": body}

    def call(self, method, service=SESSIONS, **fields):
        response = self.attempt(method, service, **fields)
        assert "error" not in response
        return response

    def adopt(self, session_id, user, switched_at_ms=SWITCHED_AT_MS, proof=None, **attributes):
        request = {"adoptedSessionId": session_id, "switchedAtMs": switched_at_ms, "changes": login(user, **attributes)}
        return summarize(self.attempt("Create", **request, **({"loginProof": proof} if proof else {})))

    def prove(self, user):
        return self.call("IssueLoginProof", ADOPTIONS, principal=user)["loginProof"]

    def check(self, session_id, user, proof="", **attributes):
        """Returns the renewal proof, or `None` if the session was logged out."""
        request = {"sessionId": session_id, "changes": login(user, **attributes), "loginProof": proof}
        response = self.attempt("CheckPreviousSession", ADOPTIONS, **request)
        assert "error" not in response or summarize(response) == REVOKED
        return response.get("renewalProof")

    def log_out_at_provider(self, sid):
        token = fetch(int(os.environ["PROVIDER_URL"].rsplit(":", 1)[1]), f"/logout-token/{sid}").body
        form = [("Content-Type", "application/x-www-form-urlencoded")]
        assert fetch(self.node.api_port, "/oidc/sso/backchannel-logout", form, b"logout_token=" + token).status == 200

    def get(self, session_id):
        return summarize(self.attempt("Get", sessionId=session_id))

    def count_sessions(self, user):
        return len(self.call("ListSessions", DIRECTORY, principal=user).get("sessions", []))


def login(user, **attributes):
    return {"setAuth": {"principal": user, "level": 1}, **texts(**attributes)}


def texts(**attributes):
    return {"setAttributes": {name: {"text": text} for name, text in attributes.items()}}


def summarize(response):
    """Returns the session's attributes, or the error's reason."""
    if "error" in response:
        return response["error"]["reason"]
    return {name: value["text"] for name, value in response["session"].get("attributes", {}).items()}


def new_id():
    return secrets.token_urlsafe(24)


def wait_until_all_show(nodes, session_id, expected):
    wait_until(f"all nodes show {expected}", lambda: all(node.get(session_id) == expected for node in nodes))
