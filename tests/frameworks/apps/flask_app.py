"""A Flask application at a node of each region."""

from __future__ import annotations

import os
from collections.abc import Callable

import cachelib
import flask
import flask_session
import redis
from browser import browse
from documented import settings_for

meanwhile: list[Callable[[], str]] = []
answers: list[str] = []


def application(port: str) -> flask.Flask:
    """The application with its sessions at one port."""
    app = flask.Flask("shop")
    app.config.update(SECRET_KEY="a secret", SESSION_TYPE="redis")
    settings_for(port, app=app, redis=redis)
    if os.environ["STORE"] == "cachelib":
        app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=cachelib.RedisCache(app.config["SESSION_REDIS"]))
    flask_session.Session(app)

    @app.get("/login")
    def login() -> str:
        flask.session["user"] = "ada"
        app.session_interface.regenerate(flask.session)
        return "in"

    @app.get("/me")
    def me() -> str:
        return str(flask.session.get("user", "nobody"))

    @app.get("/count")
    def count() -> str:
        flask.session["count"] = flask.session.get("count", 0) + 1
        return str(flask.session["count"])

    @app.get("/logout")
    def logout() -> str:
        flask.session.clear()
        return "out"

    @app.get("/late")
    def late() -> str:
        flask.session["late"] = True
        answers.append(meanwhile.pop()())
        return "late"

    return app


def main() -> None:
    """One browser, whose cookies go with it."""
    browsers = [application(port).test_client() for port in os.environ["REDIS_PORTS"].split(",")]
    cookie = ""

    def ask(page: str, turn: int) -> str:
        nonlocal cookie
        answer = browsers[turn % len(browsers)].get(f"/{page}", headers={"Cookie": cookie})
        cookie = answer.headers.get("Set-Cookie", cookie).split(";")[0]
        return answer.text

    def late(other: Callable[[], str]) -> str:
        nonlocal cookie
        before = cookie
        meanwhile.append(other)
        ask("late", 0)
        cookie = before
        return answers.pop()

    for browser in browsers:
        browser._cookies = None
    browse(ask, late)


if __name__ == "__main__":
    main()
