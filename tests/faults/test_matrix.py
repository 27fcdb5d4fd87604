"""One bad node must not harm its region. Select rows by name and size, as in `-k 'delay and 3_nodes'`."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.linearizability import build_checker
from tests.faults.network import private_network
from tests.faults.region import Region
from tests.faults.results import format_row, format_table
from tests.faults.rows import ROWS, Row
from tests.faults.trial import Trial
from tests.support import tools
from tests.support.cluster import Cluster


@pytest.fixture(scope="module", autouse=True)
def installed_tools() -> None:
    """The private network reaches no package registry."""
    tools.apt("nftables")
    build_checker()


@pytest.fixture(scope="module")
def table() -> Iterator[list[str]]:
    rows: list[str] = []
    yield rows
    print(f"\n\n{format_table(rows)}")


@pytest.mark.parametrize("size", [3, 5], ids="{}_nodes".format)
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.name)
def test_row(binaries: Path, tmp_path: Path, table: list[str], row: Row, size: int) -> None:
    print()
    region = Region(Cluster(binaries, tmp_path, eu=size))
    with private_network(region.hosts), region.cluster:
        region.start(row.config, with_control=row.has_control)
        trial = Trial(region, row)
        table.append(format_row(row.title, size, trial.run()))
    if trial.problems:
        pytest.fail("\n".join([*trial.problems, f"Logs and histories are in {tmp_path}"]), pytrace=False)
