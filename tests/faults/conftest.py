from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.linearizability import build_checker
from tests.faults.network import private_network
from tests.faults.region import Region
from tests.faults.rows import FAIL_CLOSED
from tests.support import tools
from tests.support.cluster import Cluster


@pytest.fixture(scope="session", autouse=True)
def installed_tools() -> None:
    """A private network reaches no package registry."""
    tools.apt("nftables")
    build_checker()


@pytest.fixture(params=[3, 5], ids="{}_nodes".format)
def region(request: pytest.FixtureRequest, binaries: Path, tmp_path: Path) -> Iterator[Region]:
    region = Region(Cluster(binaries, tmp_path, eu=request.param))
    with private_network(region.hosts), region.cluster:
        region.start(FAIL_CLOSED, with_control=False)
        yield region
