"""Runs the scenarios of operator.mjs, roles.mjs and support.mjs in Chromium."""

import json

import pytest

from tests.console.scenarios import scenario_runner
from tests.faults.region import Region
from tests.support.audit import AuditLog
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import running
from tests.support.shim import Disk


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=2, us=2, ap=2) as cluster:
        yield cluster.up("--wan", "20ms")


@pytest.fixture(scope="module")
def in_browser(cluster, directory, pytestconfig):
    return scenario_runner(cluster, directory, pytestconfig)


@pytest.fixture
def traffic(cluster):
    with running(*cluster.command, "--json", "soak", "--for", "20s", log=cluster.directory / "soak.log") as users:
        yield
        users.kill()


@pytest.mark.parametrize("scenario", ["endsSessionsByKeyboard", "endsSessionsOnPhone", "turnsPages", "listsApiKeys"])
def test_support_request(in_browser, scenario):
    in_browser(scenario, "support.mjs")


def test_two_operators_have_their_own_roles_and_names(binaries, tmp_path, pytestconfig):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        (node,) = cluster.nodes
        cluster.configure("membership.partition_count = 16\n")
        audit = AuditLog(node)
        node.start(binaries)
        node.wait_until_ready()
        (cluster.data / "api-key").write_text(cluster.api_key)
        keys = {}
        for name, grants in {"ada": ["app:shop", "read:blog"], "bob": ["operate"], "cy": ["app:shop"]}.items():
            cluster.cli("access", "set", name, *(f"--grant={grant}" for grant in grants))
            keys[name] = json.loads(cluster.cli("api-key", "create", name, "--json"))["key"]
        (cluster.data / "operators.json").write_text(json.dumps({"keys": keys, "cli": list(map(str, cluster.command))}))
        for namespace in ("shop", "blog", "payroll"):
            cluster.call("eu", "Create", namespace=namespace, changes={"setAuth": {"principal": "kim", "level": 1}})
        in_browser = scenario_runner(cluster, tmp_path, pytestconfig)

        in_browser("twoOperators", "roles.mjs")
        for client, method in [("ada", "console login"), ("ada", "EndSession"), ("bob", "ViewApiKeys")]:
            audit.find(client=client, method=method, outcome="OK")

        session = cluster.call("eu", "Create", changes={"setAuth": {"principal": "kim", "level": 1}})["sessionId"]
        with audit.unwritable():
            in_browser("endsSessionsWithoutAuditLog", "roles.mjs")
            with pytest.raises(AssertionError, match="SESSION_REVOKED"):
                cluster.call("eu", "Get", sessionId=session)
        audit.find(client="cy", method="EndAllSessions", outcome="OK")


def test_regions_confirm_a_logout_when_a_network_partition_heals(in_browser, cluster, stack):
    stack.callback(cluster.cli, "link", "rejoin", "us")
    in_browser("watchesPartition", "support.mjs")


@pytest.mark.usefixtures("traffic")
def test_every_size_and_color_scheme(in_browser):
    in_browser("looks")


@pytest.mark.usefixtures("traffic")
def test_network_partition_is_shown(in_browser, cluster, stack):
    stack.callback(cluster.cli, "link", "rejoin", "eu")
    in_browser("showsPartition")


def test_header_names_a_shortage(binaries, tmp_path, pytestconfig):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        hosts = Region(cluster).hosts
        in_browser = scenario_runner(cluster.start(), tmp_path, pytestconfig)
        (cluster.data / "api-key").write_text(cluster.api_key)
        for host in hosts:
            host.shim.set_disk(Disk.STALLED)
        cluster.call("eu", "Create", options={"durability": "DURABILITY_BUFFERED"})
        wait_until("all report it", lambda: all(it.metric("sojourn_write_restriction") for it in cluster.nodes))
        in_browser("showsStall")
        for host in hosts:
            host.shim.set_disk(Disk.HEALTHY)


def test_login_explain_and_drain_by_keyboard(in_browser):
    in_browser("operates")
