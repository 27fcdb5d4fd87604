"""Load balancers in front of three applications. A browser with a cookie must return to the same one."""

import pytest

from tests.balancers.shipped import HTTP_PORT, PATIENCE_S, Application, start_balancer
from tests.support.polling import wait_until
from tests.support.web import fetch

APPLICATIONS = ["haproxy/applications.cfg", "envoy/applications.yaml", "nginx/applications.conf"]
# So many browsers that one of three servers is left out by chance once in a million runs.
BROWSERS = 60


@pytest.fixture
def applications(stack):
    applications = {name: Application(name) for name in ("app-1", "app-2", "app-3")}
    for application in applications.values():
        stack.callback(application.stop)
    return applications


@pytest.fixture(params=APPLICATIONS)
def port(request, applications, stack, tmp_path):
    servers = {name: {"3000": application.server_port} for name, application in applications.items()}
    port = start_balancer(stack, request.param, servers, tmp_path)[HTTP_PORT]
    if request.param.startswith("envoy"):
        # Envoy uses all servers until half of them have passed a check, and then only those. It schedules a server's
        # second check once it has the result of the first.
        wait_until("all are healthy", lambda: all(it.paths.count("/health") > 1 for it in applications.values()))
    return port


def visit(port: int, path: str, cookie: str = "") -> tuple[str, str]:
    """Returns the application that responds, and the browser's cookie afterward."""
    response = fetch(port, path, [("Cookie", cookie)] if cookie else [], timeout=10)
    assert response.status == 200
    return response.body.decode(), response.headers.get("Set-Cookie", cookie).split(";")[0]


def test_only_browsers_with_a_cookie_keep_their_application(port, applications):
    seen = set()

    def is_spread():
        seen.add(visit(port, "/"))
        return {name for name, _ in seen} == set(applications)

    wait_until("requests without affinity are spread", is_spread, timeout=PATIENCE_S)
    assert {cookie for _, cookie in seen} == {""}

    browsers = [visit(port, "/reports/") for _ in range(BROWSERS)]
    assert {name for name, _ in browsers} == set(applications)
    for name, cookie in browsers:
        assert visit(port, "/reports/", cookie) == (name, cookie)

    applications.pop("app-1").stop()
    for name, cookie in browsers:
        assert visit(port, "/reports/", cookie)[0] in ([name] if name in applications else applications)
