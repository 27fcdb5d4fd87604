import pytest

from tests.faults.linearizability import build_checker
from tests.support import tools


@pytest.fixture(scope="session", autouse=True)
def installed_tools() -> None:
    """A private network reaches no package registry."""
    tools.apt("nftables")
    build_checker()
