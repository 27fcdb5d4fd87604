"""Runs this directory's browser scripts against a cluster's console."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cluster import Cluster
from tests.support.nodejs import copy_scripts
from tests.support.processes import run


def scenario_runner(cluster: Cluster, directory: Path, pytestconfig: pytest.Config) -> Callable[..., None]:
    copy_scripts(Path(__file__).parent, directory, "puppeteer-core@24.43.1")
    url = f"http://127.0.0.1:{cluster.nodes[0].operations_port}/"
    screenshots = pytestconfig.option.screenshots or ""

    def run_scenario(scenario: str, script: str = "operator.mjs") -> None:
        run("node", directory / script, scenario, url, screenshots, env=cluster.environment())

    return run_scenario
