"""Runs the scenarios of operator.mjs and support.mjs in Chromium."""

import pytest

from tests.console.scenarios import scenario_runner
from tests.support.cluster import Cluster
from tests.support.processes import running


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


def test_login_explain_and_drain_by_keyboard(in_browser):
    in_browser("operates")
