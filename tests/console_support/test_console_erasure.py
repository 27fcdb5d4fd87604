"""Erases a user in Chromium. The nodes keep a short log, so that the erasure reaches its last stage."""

import pytest

from tests.console.scenarios import scenario_runner
from tests.support.cluster import Cluster


@pytest.mark.parametrize("scenario", ["erasesUserByKeyboard", "erasesUserOnPhone"])
def test_erasure(binaries, tmp_path, pytestconfig, scenario):
    with Cluster(binaries, tmp_path, eu=1, us=1, ap=1) as cluster:
        cluster.up("--wan", "20ms", config="[engine]\nlog_age_ms_max = 3000\n")
        scenario_runner(cluster, tmp_path, pytestconfig)(scenario, "support.mjs")
