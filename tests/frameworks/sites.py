"""Web applications that run once in each region, and the requests that a browser sends to them."""

from __future__ import annotations

import copy
import json
import urllib.error
import urllib.request
from http.cookiejar import CookieJar
from pathlib import Path

from tests.frameworks.libraries import APPS
from tests.support import ROOT
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports

PROVIDER_PORT = reserve_ports()
TIMEOUT_S = 30


class Browser:
    """Sends the same cookies to every port, as a browser does for one site in several regions."""

    def __init__(self) -> None:
        self.cookies = CookieJar()

    def clone(self) -> Browser:
        """A browser that keeps the current cookies when this one logs out."""
        other = Browser()
        for cookie in self.cookies:
            other.cookies.set_cookie(copy.copy(cookie))
        return other

    def request(self, port: int, path: str, form: bytes | None = None) -> str:
        """Sends a GET, or a POST if there is a form, and returns the body."""
        no_proxy = urllib.request.ProxyHandler({})
        opener = urllib.request.build_opener(no_proxy, urllib.request.HTTPCookieProcessor(self.cookies))
        with opener.open(f"http://127.0.0.1:{port}{path}", form, TIMEOUT_S) as response:
            return response.read().decode().strip()


class Site:
    """An application with the pages /login, /me, /visit and /logout. It reads PORT and REDIS_URL."""

    def __init__(self, name: str, program: list[str]) -> None:
        self.name = name
        self.program = program

    def command(self, port: int, redis_port: int, python: Path) -> list[str]:
        """The command that serves it."""
        return [part.format(port=port, redis_port=redis_port, python=python) for part in self.program]

    def login(self, browser: Browser, port: int) -> None:
        """Logs ada in."""
        browser.request(port, "/login", b"user=ada")

    def user(self, browser: Browser, port: int) -> str:
        """The logged-in user, or "nobody"."""
        return browser.request(port, "/me")

    def write(self, browser: Browser, port: int) -> None:
        """Has the application write the session, twice, so that it also takes a released lock again."""
        first = int(browser.request(port, "/visit", b""))
        assert int(browser.request(port, "/visit", b"")) == first + 1, "a write was lost"

    def logout(self, browser: Browser, port: int) -> None:
        """Deletes the session."""
        browser.request(port, "/logout", b"")


class OAuth2Proxy(Site):
    """oauth2-proxy, which writes a session under a lock whenever it refreshes the tokens."""

    def login(self, browser: Browser, port: int) -> None:
        browser.request(port, "/oauth2/start?rd=/ping")

    def user(self, browser: Browser, port: int) -> str:
        try:
            return json.loads(browser.request(port, "/oauth2/userinfo"))["user"]
        except urllib.error.HTTPError as error:
            if error.code != 401:
                raise
            return "nobody"

    def write(self, browser: Browser, port: int) -> None:
        def refreshes() -> int:
            return int(Browser().request(PROVIDER_PORT, "/refreshes"))

        def has_refreshed() -> bool:
            assert self.user(browser, port) == "ada", "a refresh logged the user out"
            return refreshes() >= target

        target = refreshes() + 2
        wait_until("the tokens were refreshed twice", has_refreshed, timeout=TIMEOUT_S, interval=0.1)

    def logout(self, browser: Browser, port: int) -> None:
        browser.request(port, "/oauth2/sign_out?rd=/ping")


PHP_SETTINGS = (
    "session.save_handler=redis",
    'session.save_path="tcp://127.0.0.1:{redis_port}"',
    "redis.session.locking_enabled=1",
)
OAUTH2_PROXY_FLAGS = (
    "--http-address=127.0.0.1:{port}",
    "--redirect-url=http://127.0.0.1:{port}/oauth2/callback",
    "--upstream=static://200",
    "--provider=oidc",
    f"--oidc-issuer-url=http://127.0.0.1:{PROVIDER_PORT}",
    "--client-id=shop",
    "--client-secret=secret",
    "--email-domain=*",
    "--cookie-secret=0123456789abcdef0123456789abcdef",
    "--cookie-secure=false",
    "--cookie-refresh=1s",
    "--session-store-type=redis",
    "--redis-connection-url=redis://127.0.0.1:{redis_port}",
)
SITES = (
    Site(
        "PHP with session locking",
        ["php", *(f"-d{setting}" for setting in PHP_SETTINGS), "-S", "127.0.0.1:{port}", str(APPS / "locking.php")],
    ),
    Site("Express", ["node", str(ROOT / "examples/express/app.cjs")]),
    Site("Django", ["{python}", str(APPS / "django_server.py")]),
    OAuth2Proxy("oauth2-proxy", ["oauth2-proxy", *OAUTH2_PROXY_FLAGS]),
)
