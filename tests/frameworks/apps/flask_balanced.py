"""Flask-Session behind a load balancer: consecutive requests use connections to different nodes."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor
from queue import Queue

import flask
import flask_session
import redis

CONNECTIONS = 9
USERS = 6
ROUNDS = 25
TIMEOUT_S = 30


def application(port: int) -> flask.Flask:
    """An application whose logout keeps the session and only removes the user, as Flask-Login does."""
    app = flask.Flask("shop")
    # A first-in, first-out pool sends even one request's read and write to different nodes, as a busy pool does.
    pool = redis.BlockingConnectionPool(
        host="127.0.0.1", port=port, max_connections=CONNECTIONS, queue_class=Queue, socket_timeout=TIMEOUT_S
    )
    app.config.update(TESTING=True, SESSION_TYPE="redis", SESSION_REDIS=redis.Redis(connection_pool=pool))
    flask_session.Session(app)

    @app.post("/login")
    def login() -> str:
        flask.session.update(user="ada", theme="dark")
        return ""

    @app.post("/logout")
    def logout() -> str:
        flask.session.pop("user", None)
        return ""

    @app.get("/me")
    def me() -> str:
        return str(flask.session.get("user", "nobody"))

    return app


def lost_writes(port: int) -> int:
    """Logs concurrent users in and out, and counts the responses that do not show the last change."""
    app = application(port)

    def browse(_user: int) -> int:
        browser = app.test_client()
        lost = 0
        for page, expected in [("/login", "ada"), ("/logout", "nobody")] * ROUNDS:
            browser.post(page)
            lost += sum(browser.get("/me").text != expected for _ in range(2))
        return lost

    with ThreadPoolExecutor(USERS) as pool:
        return sum(pool.map(browse, range(USERS)))


if __name__ == "__main__":
    print(lost_writes(int(sys.argv[1])))
