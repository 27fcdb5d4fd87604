"""One bad node must not harm its region. Select rows by name and size, as in `-k 'delay and 3_nodes'`."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.faults.network import private_network
from tests.faults.region import Region
from tests.faults.results import format_row, format_table
from tests.faults.rows import ROWS, Row
from tests.faults.trial import Trial
from tests.support.cluster import Cluster


@pytest.fixture(scope="module")
def table() -> Iterator[list[str]]:
    rows: list[str] = []
    yield rows
    print(f"\n\n{format_table(rows)}")


def run_row(cluster: Cluster, row: Row, table: list[str]) -> None:
    print()
    region = Region(cluster)
    with private_network(region.hosts), cluster:
        region.start(row.config, with_control=row.has_control)
        trial = Trial(region, row)
        table.append(format_row(row.title, len(region.nodes), trial.run()))
    if trial.problems:
        pytest.fail("\n".join([*trial.problems, f"Logs and histories are in {cluster.directory}"]), pytrace=False)


@pytest.mark.parametrize("size", [3, 5], ids="{}_nodes".format)
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.name)
def test_row(binaries: Path, tmp_path: Path, table: list[str], row: Row, size: int) -> None:
    run_row(Cluster(binaries, tmp_path, eu=size), row, table)


@pytest.mark.parametrize("name", ["kill", "delay", "isolated"])
def test_with_another_region_down(binaries: Path, tmp_path: Path, table: list[str], name: str) -> None:
    """The cluster then has no Raft majority."""
    row = next(row for row in ROWS if row.name == name)
    row = replace(row, title=f"{row.title}, other region down", has_control=False)
    run_row(Cluster(binaries, tmp_path, eu=3, us=3), row, table)
