"""Runs the drills that operators get in deploy/drills. Each judges its own result."""

import pytest

from tests.support import ROOT, tools
from tests.support.processes import running

NO_NAMESPACES = 77
TIMEOUT_S = 1_800


@pytest.mark.parametrize("drill", sorted(ROOT.glob("deploy/drills/drill*")), ids=lambda path: path.name)
def test_drill(binaries, drill):
    tools.apt("iproute2", "libfaketime", "openssl", "prometheus")
    with running(drill, binaries) as process:
        status = process.wait(TIMEOUT_S)
    if status == NO_NAMESPACES:
        pytest.skip("this host cannot create network namespaces")
    assert status == 0
