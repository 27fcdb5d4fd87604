"""The last Helm chart without an HTTP port, whose values must keep working."""

from pathlib import Path

import pytest

from tests.support import ROOT, tools
from tests.support.processes import run

COMMIT = "08c6f67b"
CHART = "deploy/helm/sojourn"


def previous_chart() -> Path:
    def extract(directory: Path) -> None:
        if not run("git", "cat-file", "-t", COMMIT, cwd=ROOT, status=None):
            pytest.skip(f"this clone lacks commit {COMMIT}; run 'git fetch --unshallow'")
        run("git", "archive", "--output", directory / "chart.tar", COMMIT, CHART, cwd=ROOT)
        run("tar", "xf", "chart.tar", cwd=directory)

    return tools.cached("chart", COMMIT, extract) / CHART
