"""Uses the HTTP port with the guides' commands, gRPC and Connect clients, and an OpenID provider."""

import json
import re

import pytest

from tests.http_api.guides import PAGES
from tests.support import ROOT, pages
from tests.support.nodejs import run_node_tests
from tests.support.processes import run

TIMEOUT_S = 120
# A played block, and the output that the page shows directly below it.
EXAMPLE = re.compile(r"^```sh played\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.DOTALL | re.MULTILINE)
SEPARATOR = "-- end of block --"


def shell(script, directory):
    return run("bash", "-euo", "pipefail", "-c", script, cwd=directory, timeout=TIMEOUT_S)


def matches(shown, actual):
    """Compares output with a page, where `...` stands for any text within a line."""
    pattern = ".*".join(re.escape(part) for part in shown.strip().split("..."))
    return re.fullmatch(pattern, actual.strip()) is not None


@pytest.mark.parametrize("fixture", ["plain_cluster", "cluster"], ids=["plain", "tls"])
def test_curl_line_that_up_prints(request, fixture):
    cluster = request.getfixturevalue(fixture)
    (line,) = re.findall(r"\bcurl .*", cluster.log.read_text().replace("\\\n", ""))
    response = json.loads(shell(line, cluster.directory))
    assert len(response.get("sessionId", "")) == 43, f"length of the session ID ({response.get('reason')})"


@pytest.mark.parametrize("page", PAGES)
def test_guide(page, plain_cluster):
    """Runs a page's blocks in one shell, and compares their output with the page."""
    examples = EXAMPLE.findall((ROOT / page).read_text())
    assert examples, "the page has no played block"
    script = f"echo '{SEPARATOR}'\n".join(commands for commands, _ in examples)
    script = pages.substitute(script, plain_cluster.documented_ports())
    outputs = shell(script, plain_cluster.directory).split(SEPARATOR)
    for (commands, shown), actual in zip(examples, outputs, strict=True):
        assert matches(shown, actual), f"the page shows other output for\n{commands}which printed\n{actual}"


@pytest.mark.parametrize("name", ["command_line", "connect", "openapi"])
def test_clients(scripts, plain_cluster, name):
    run_node_tests(scripts / f"{name}.test.mjs", plain_cluster.environment())


def test_connect_with_tls(scripts, cluster):
    run_node_tests(scripts / "connect.test.mjs", cluster.environment())


def test_oidc_logout(scripts, cluster, issuer):
    run_node_tests(scripts / "oidc.test.mjs", {**cluster.environment(), "ISSUER": issuer})
