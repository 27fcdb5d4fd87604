"""A cluster of one node."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster


@pytest.fixture(scope="module")
def cluster(binaries: Path, directory: Path) -> Iterator[Cluster]:
    with Cluster(binaries, directory, eu=1) as cluster:
        yield cluster.up()
