"""The requests that a browser sends to the Go application."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.frameworks.sites import Browser

SOURCE = Path(__file__).resolve().with_name("shop")
SCS_STORES = ("scs-redisstore", "scs-goredisstore")
GORILLA_STORES = ("gorilla-boj", "gorilla-rbcervilla")
STORES = SCS_STORES + GORILLA_STORES


class Shop(NamedTuple):
    port: int

    def login(self, user: str, browser: Browser | None = None) -> Browser:
        browser = browser or Browser()
        browser.request(self.port, "/login", f"user={user}".encode())
        return browser

    def user(self, browser: Browser) -> str:
        return browser.request(self.port, "/me")

    def visit(self, browser: Browser) -> int:
        return int(browser.request(self.port, "/visit"))

    def logout(self, browser: Browser) -> None:
        """The browser keeps its cookie, so that only the store can reject it afterward."""
        browser.clone().request(self.port, "/logout")

    @contextmanager
    def slow_request(self, browser: Browser) -> Iterator[None]:
        """A request that loads the session before the block, and saves it afterward."""
        with ThreadPoolExecutor(1) as pool:
            response = pool.submit(browser.request, self.port, "/slow")
            Browser().request(self.port, "/step")
            try:
                yield
            finally:
                Browser().request(self.port, "/step")
            response.result()
