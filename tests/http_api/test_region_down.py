"""With us lost, browsers log in to eu whatever their cookies: through each gateway, the Rust web layer (the example
`web`) and the tower-sessions store (the example `shop`). The last test brings us back.
"""

import base64
import json
import secrets
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import product

import pytest

from tests.http_api.gateway import FILES, Gateway, wait_until_health_checked
from tests.http_api.servers import recording
from tests.support.cluster import Cluster
from tests.support.ports import is_open, reserve_ports
from tests.support.processes import running, wait_for_server
from tests.support.web import Response, fetch

EXAMPLES = ["web", "shop"]
# Who the browser is before its new login. A stale cookie's last write is stranded in us. A renewed one's login is.
USERS = {"unknown": None, "stale": "ada", "renewed": None, "foreign": None}
APPLE = b"item=apple&quantity=1"


@dataclass
class Browser:
    cookies: dict[str, str] = field(default_factory=dict)

    def copy(self) -> "Browser":
        return Browser(dict(self.cookies))

    def visit(self, port: int, path: str, form: bytes | None = None, status: int = 200) -> Response:
        cookies = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        response = fetch(port, path, [("Cookie", cookies), ("Content-Type", "application/x-www-form-urlencoded")], form)
        assert response.status == status, path
        for header in response.headers.get_all("Set-Cookie", []):
            name, value = header.split(";")[0].split("=", 1)
            self.cookies[name] = value
            if not value:
                del self.cookies[name]
        return response

    def cart(self, port: int) -> tuple[str | None, int]:
        """The user, and the number of apples."""
        cart = json.loads(self.visit(port, "/cart").body)
        return cart["user"], cart["items"].get("apple", 0)


Ports = dict[tuple[str, str], int]
Browsers = dict[tuple[str, str], Browser]


def unknown_cookie(site: str) -> dict[str, str]:
    return {
        "web": {"__Host-session": secrets.token_urlsafe(32)},
        "shop": {"id": secrets.token_urlsafe(16)},
        "gateway": {"connect.sid": f"s%3A{secrets.token_urlsafe(24)}.signature"},
    }[site]


def login(user: str) -> dict[str, object]:
    return {"setAuth": {"principal": user, "level": 1}}


def express_browser(response: dict[str, str]) -> Browser:
    token = base64.urlsafe_b64encode(base64.b64decode(response["causalToken"])).decode().rstrip("=")
    return Browser({"connect.sid": f"s%3A{response['sessionId']}.signature", "connect.sid-causal": token})


@pytest.fixture(scope="module")
def ports(cluster: Cluster) -> Iterator[Ports]:
    """Runs each example in each region."""
    ports = {(example, region): reserve_ports() for example in EXAMPLES for region in cluster.regions}
    with ExitStack() as stack:
        for (example, region), port in ports.items():
            env = {
                "SHOP_PORT": port,
                "SOJOURN_CERTS": cluster.certificates,
                "SOJOURN_ENDPOINTS": f"127.0.0.1:{cluster.node_in(region).grpc_port}",
            }
            log = cluster.directory / f"{example}-{region}.log"
            process = stack.enter_context(running(cluster.binaries / "examples" / example, env=env, log=log))
            wait_for_server(process, log, partial(is_open, port))
        yield ports


@pytest.fixture(scope="module")
def browsers(cluster: Cluster, ports: Ports) -> Browsers:
    """Lets browsers use us before and during a network partition, and then kills it."""
    browsers = {(site, "foreign"): Browser(unknown_cookie(site)) for site in [*EXAMPLES, "gateway"]}

    def visit_us(case: str, path: str, form: bytes) -> None:
        for example in EXAMPLES:
            browsers.setdefault((example, case), Browser()).visit(ports[example, "us"], path, form)

    us = partial(cluster.call, "us", options={"durability": "DURABILITY_SYNCED"})
    visit_us("stale", "/login", b"user=ada")
    for case in ["renewed", "renewed, logs out"]:
        visit_us(case, "/cart", APPLE)
    stale = us("Create", changes=login("ada"))
    anonymous = us("Create")
    cluster.settle()
    cluster.cli("link", "isolate", "us")
    visit_us("stale", "/cart", APPLE)
    for case in ["unknown", "renewed", "browses", "writes", "logs in", "logs out", "renewed, logs out"]:
        visit_us(case, "/login", b"user=ada")
    # These writes also sync the earlier ones to disk.
    stranded = us("Update", sessionId=stale["sessionId"], changes={"addCounters": {"visits": 1}})
    browsers["gateway", "stale"] = express_browser(stale | stranded)
    renewed = us("Rotate", sessionId=anonymous["sessionId"], changes=login("ada"))
    browsers["gateway", "renewed"] = express_browser(renewed)
    browsers["gateway", "unknown"] = express_browser(us("Create", changes=login("ada")))
    cluster.cli("node", "kill", "us-1")
    return browsers


@pytest.fixture(scope="module", params=FILES)
def gateway(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Gateway]:
    def log_in() -> str:
        return f"connect.sid=s%3A{cluster.call('eu', 'Create', changes=login('bob'))['sessionId']}.signature"

    with (
        recording("127.0.0.1", reserve_ports(), 200) as application,
        Gateway(request.param, cluster, application, cluster.api_key).started() as gateway,
    ):
        application.log_in = log_in
        wait_until_health_checked(gateway)
        yield gateway


@pytest.mark.parametrize("case", USERS)
def test_login_through_gateway(gateway: Gateway, browsers: Browsers, case: str) -> None:
    browser = browsers["gateway", case].copy()
    seen = gateway.application.requests
    seen.clear()
    assert "Set-Cookie" not in browser.visit(gateway.port, "/orders", status=200 if USERS[case] else 401).headers
    browser.visit(gateway.port, "/login", b"user=bob")
    browser.visit(gateway.port, "/orders")
    users = [request.headers["Sojourn-User"] for request in seen if request.path == "/orders"]
    assert users == [user for user in (USERS[case], "bob") if user]


@pytest.mark.parametrize("case", USERS)
@pytest.mark.parametrize("example", EXAMPLES)
def test_login_through_rust(ports: Ports, browsers: Browsers, example: str, case: str) -> None:
    port = ports[example, "eu"]
    before = browsers[example, case]
    browser = before.copy()
    assert browser.cart(port) == (USERS[case], 0)
    assert browser == before, "browsing changed the cookie"
    browser.visit(port, "/login", b"user=bob")
    assert browser.cart(port) == ("bob", 0)
    assert before.cart(port) == (None, 0), "the old cookie shares the new login"


def test_native_api_does_not_report_not_found(cluster: Cluster, browsers: Browsers) -> None:
    with pytest.raises(AssertionError, match="NOT_YET"):
        cluster.call("eu", "Get", sessionId=browsers["shop", "browses"].cookies["id"])


def test_sessions_writes_and_logouts_outlast_the_outage(cluster: Cluster, ports: Ports, browsers: Browsers) -> None:
    for example in EXAMPLES:
        port = ports[example, "eu"]
        assert browsers[example, "browses"].cart(port) == (None, 0)
        browsers[example, "had expired"] = Browser(unknown_cookie(example))
        # A login page writes too, for example a CSRF token.
        for case in ["writes", "writes", "had expired", "logs in", "logs out"]:
            browsers[example, case].visit(port, "/cart", APPLE)
        assert browsers[example, "writes"].cart(port) == (None, 2)
        for case in ["logs out", "renewed, logs out"]:
            browsers[example, case].copy().visit(port, "/logout", b"")
        browsers[example, "before its login"] = browsers[example, "logs in"].copy()
        browsers[example, "logs in"].visit(port, "/login", b"user=bob")
    cluster.cli("link", "heal", "--all")
    cluster.cli("node", "restart", "us-1")
    cluster.settle()
    expected = {
        "browses": ("ada", 0),
        "writes": ("ada", 0),
        "had expired": (None, 1),
        "logs in": ("bob", 1),
        "before its login": (None, 0),
        "logs out": (None, 0),
        "renewed, logs out": (None, 0),
    }
    seen = {
        site: {case: browsers[site[0], case].copy().cart(port) for case in expected} for site, port in ports.items()
    }
    assert seen == dict.fromkeys(ports, expected)
    for example, case in product(EXAMPLES, ["writes", "had expired"]):
        port = ports[example, "eu"]
        browser = browsers[example, case]
        assert browser.cart(port) == browser.cart(port) == expected[case]
        assert len(browser.cookies) == 1, "the interim cookie remains"
        browser.copy().visit(port, "/logout", b"")
        assert browser.cart(port) == (None, 0)
