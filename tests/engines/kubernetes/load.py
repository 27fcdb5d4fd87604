"""Users who log in, write and log out through the Express application, and the record of what was acknowledged."""

from __future__ import annotations

import http.client
import json
import threading
import urllib.parse
import uuid
from collections import Counter
from dataclasses import dataclass, field

from tests.engines.kubernetes.engine import Engine
from tests.support.resp import Client
from tests.support.sandbox import Sandbox
from tests.support.web import fetch

VISITS_PER_SESSION = 4


class RequestError(Exception):
    """A request failed, so its write may or may not have been applied."""


@dataclass
class Session:
    """A session whose login was acknowledged."""

    user: str
    cookie: str
    acknowledged_visits: int = 0
    # "live", "logged out", or "unknown" after a failed logout.
    state: str = "live"


def request_page(
    sandbox: Sandbox, host: str, method: str, path: str, cookie: str = "", form: str = ""
) -> tuple[str, str]:
    """Returns the response's body and cookie."""
    try:
        headers = {"Cookie": cookie, "Content-Type": "application/x-www-form-urlencoded"}
        response = fetch(
            sandbox.connect(host, 8080), path, headers.items(), form.encode() if method == "POST" else None, timeout=30
        )
    except (OSError, http.client.HTTPException) as error:
        raise RequestError(type(error).__name__) from error
    body = response.body.decode().strip()
    if response.status != 200:
        raise RequestError(body.partition("<pre>")[2].partition("<")[0] or f"status {response.status}")
    return body, response.headers.get("Set-Cookie", "").partition(";")[0]


@dataclass
class Load:
    """One user at a time on each application host. Requests are counted under the current phase."""

    sandbox: Sandbox
    hosts: list[str]
    request_interval_s: float = 0.03
    phase: str = "start"
    sessions: list[Session] = field(default_factory=list)
    requests: Counter[str] = field(default_factory=Counter)
    failures: list[tuple[str, str]] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    _stopping: threading.Event = field(default_factory=threading.Event)
    _threads: list[threading.Thread] = field(default_factory=list)

    def start(self) -> None:
        """Starts the users."""
        self._threads = [threading.Thread(target=self._run, args=(host,), daemon=True) for host in self.hosts]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Waits for the requests in flight."""
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def _request(self, host: str, method: str, path: str, cookie: str = "", form: str = "") -> tuple[str, str]:
        self._stopping.wait(self.request_interval_s)
        self.requests[self.phase] += 1
        return request_page(self.sandbox, host, method, path, cookie, form)

    def _run(self, host: str) -> None:
        logs_out = False
        while not self._stopping.is_set():
            logs_out = not logs_out
            try:
                self._use_session(host, logs_out)
            except RequestError as error:
                self.failures.append((self.phase, str(error)))

    def _use_session(self, host: str, logs_out: bool) -> None:
        user = uuid.uuid4().hex
        session = Session(user, self._request(host, "POST", "/login", form=f"user={user}")[1])
        self.sessions.append(session)
        for expected in range(1, VISITS_PER_SESSION + 1):
            visits = int(self._request(host, "POST", "/visit", session.cookie)[0])
            if visits != expected:
                self.violations.append(f"{self.phase}: visit {expected} was counted as {visits}")
            session.acknowledged_visits = visits
        if logs_out:
            session.state = "unknown"
            self._request(host, "POST", "/logout", session.cookie)
            session.state = "logged out"
            if self._request(host, "GET", "/me", session.cookie)[0] != "nobody":
                self.violations.append(f"{self.phase}: a session was served right after its logout")


def find_wrong_sessions(engine: Engine, region: str, application: str, sessions: list[Session]) -> list[str]:
    """Compares each session in a region, as the application and a Redis client see it, with the record."""
    problems = []
    with (
        engine.connect_to_redis(region, f"sojourn.{region}.svc.cluster.local") as connection,
        Client(connection) as redis,
    ):
        redis.text("AUTH", engine.secret(f"shop-{region}", "sojourn-client-shop")["redis-password"])
        for session in sessions:
            user = request_page(engine.sandbox, application, "GET", "/me", session.cookie)[0]
            if session.state == "logged out" and user != "nobody":
                problems.append(f"{region} serves a logged-out session")
            if session.state == "live":
                session_id = urllib.parse.unquote(session.cookie).partition("=s:")[2].partition(".")[0]
                visits = json.loads(redis.text("GET", f"sess:{session_id}") or "{}").get("visits", 0)
                if user != session.user or visits < session.acknowledged_visits:
                    problems.append(f"{region} lost an acknowledged write")
    return problems
