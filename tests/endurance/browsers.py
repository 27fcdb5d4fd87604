"""Sends the browsers' requests, and records each with its response."""

import http.client
import itertools
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from urllib.parse import urlencode

from tests.endurance.history import Action, Clock, Journal, Request
from tests.endurance.sites import namespace_of
from tests.support.web import Response, fetch

SESSION_COOKIES = {"express": "connect.sid", "django": "sessionid", "spring": "SESSION"}
# Longer than any site waits for a node.
TIMEOUT_S = 30


@dataclass
class Browser:
    site: str
    region: str
    opened_at: float
    cookies: dict[str, str] = field(default_factory=dict)
    # The request that got the session cookie, and who logged in with it.
    grant: int | None = None
    user: str = ""

    def copy(self, region: str = "") -> "Browser":
        return replace(self, region=region or self.region, cookies=dict(self.cookies))

    def store_cookies(self, response: Response) -> None:
        for header in response.headers.get_all("Set-Cookie", []):
            name, _, value = header.split(";")[0].partition("=")
            self.cookies[name] = value
        self.cookies = {name: value for name, value in self.cookies.items() if value.strip('"')}


def post(port: int, action: Action, cookies: Mapping[str, str], **form: object) -> Response:
    headers = [("Content-Type", "application/x-www-form-urlencoded")]
    if cookies:
        headers.append(("Cookie", "; ".join(f"{name}={value}" for name, value in cookies.items())))
    return fetch(port, f"/{action}", headers, urlencode(form).encode(), timeout=TIMEOUT_S)


class Web:
    def __init__(self, ports: Mapping[tuple[str, str], int], clock: Clock, journal: Journal[Request]) -> None:
        self.ports = ports
        self.clock = clock
        self.journal = journal
        self.numbers = itertools.count()

    def send(self, browser: Browser, action: Action, user: str = "") -> tuple[Request, str]:
        """Also returns the response's body."""
        request = Request(
            next(self.numbers), browser.site, browser.region, action, self.clock.now(), 0, browser.grant, user
        )
        form: dict[str, object] = {"username": user, "password": "secret", "namespace": namespace_of(browser.site)}
        if action == Action.WRITE:
            form["note"] = request.number
        port = self.ports["express" if request.ends_all_sessions else browser.site, browser.region]
        body = ""
        try:
            response = post(port, action, browser.cookies, **form)
            body = response.body.decode()
            request = _with_response(request, response, browser)
        except (OSError, http.client.HTTPException) as error:
            request = replace(request, error=type(error).__name__)
        request = replace(request, received_at=self.clock.now())
        if request.is_grant:
            browser.grant = request.number
            browser.user = user
        self.journal.add(request)
        return request, body


def _with_response(request: Request, response: Response, browser: Browser) -> Request:
    name = SESSION_COOKIES[browser.site]
    presented = browser.cookies.get(name)
    browser.store_cookies(response)
    request = replace(request, has_new_cookie=browser.cookies.get(name) not in (presented, None))
    # Spring redirects after a login, whether or not it has succeeded.
    if response.status >= 400 or response.headers.get("Location", "").endswith("?error"):
        return replace(request, error=f"status {response.status}")
    if not request.is_observation:
        return request
    user, note = response.body.decode().split(":")
    return replace(request, shown_user=user, shown_note=int(note) if note else None)
