"""Sends the requests of the console's page, without a browser."""

import json
from typing import Any

from tests.support.cluster import NAMESPACE
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.web import fetch

PASSWORD = "correct horse battery staple"
JSON = ("Content-Type", "application/json")


class Console:
    """An operator who is logged in at one node."""

    def __init__(self, node: Node, secret: str = PASSWORD) -> None:
        self.node = node
        response = fetch(node.operations_port, "/console/login", [JSON], json.dumps({"password": secret}).encode())
        assert response.status == 204, response.body
        self.headers = [JSON, ("Cookie", response.headers["Set-Cookie"].split(";")[0])]

    def post(self, action: str, status: int = 200, /, **fields: object) -> Any:
        response = fetch(self.node.operations_port, f"/console/{action}", self.headers, json.dumps(fields).encode())
        assert response.status == status, response.body
        return json.loads(response.body or "null")

    def sessions(self, user: str, namespace: str = NAMESPACE, offset: int = 0) -> Any:
        return self.post("user-sessions", namespace=namespace, user=user, offset=offset)["sessions"]

    def expect(self, user: str, *states: str, namespace: str = NAMESPACE) -> None:
        """Waits for the sessions to have these states or revocation reasons."""

        def matches() -> bool:
            assert tuple(it.get("reason", it["state"]) for it in self.sessions(user, namespace)) == states
            return True

        wait_until(f"{self.node.name} reports {states}", matches, interval=0.1, ignore=(AssertionError,))
