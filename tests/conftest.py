"""The options and fixtures that all suites share."""

import os
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest

pytest.register_assert_rewrite("tests")

FAILED_STEP = pytest.StashKey[str]()


def pytest_addoption(parser):
    add = parser.getgroup("sojourn").addoption
    debug_build = Path(__file__).resolve().parents[1] / "target/debug"
    add("--binaries", type=Path, default=debug_build, metavar="DIR", help="the directory of sojourn and sojournd")
    add("--old-binaries", type=Path, metavar="DIR", help="the binaries of the release to upgrade from")
    add("--legacy-binaries", type=Path, metavar="DIR", help="the binaries of 08c6f67b, whose data needs a migration")
    add("--old-package", type=Path, metavar="FILE", help="systemd: the Debian package to upgrade from")
    add("--screenshots", type=Path, metavar="DIR", help="console, stress, endurance: save pictures in this directory")
    add("--seed", type=int, default=0, help="redis_contract: the first seed; endurance: the schedule's seed")
    add("--stride", type=int, default=1, metavar="N", help="storage: inject only every Nth fault")
    add("--stress-seconds", type=int, default=60, metavar="N", help="stress: how long an overload lasts")
    add("--debug-build", action="store_true", help="stress: do not compare goodput with capacity")
    add("--rounds", type=int, default=6, help="redis_contract: seeds on five nodes; one node gets twice as many")
    add("--minutes", type=float, default=90, metavar="N", help="endurance: how long the schedule runs")
    add("--without", default="", metavar="NAME,...", help="endurance: leave out these faults and operations")
    add("--previous-release", action="store_true", help="endurance: run only the release of --old-binaries")


def pytest_configure():
    # Unwind as after Ctrl-C, so that the fixtures stop their servers.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_itemcollected(item):
    if "legacy_binaries" in item.fixturenames:
        item.add_marker("legacy")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and item.get_closest_marker("scenario"):
        item.parent.stash[FAILED_STEP] = item.name
    return report


def pytest_runtest_setup(item):
    if step := item.parent.stash.get(FAILED_STEP, None):
        pytest.skip(f"the earlier step {step} failed")


@pytest.fixture(scope="session")
def binaries(pytestconfig):
    """The directory of the build under test. It is also on PATH, as the manual's commands expect."""
    directory = pytestconfig.option.binaries.resolve()
    for name in ("sojourn", "sojournd"):
        assert (directory / name).exists(), f"{directory} has no {name}: build it, or pass --binaries"
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
    return directory


@pytest.fixture(scope="session")
def old_binaries(pytestconfig):
    """The previous release, which shares a cluster with the build under test."""
    return (pytestconfig.option.old_binaries or pytest.skip("this needs --old-binaries")).resolve()


@pytest.fixture(scope="session")
def legacy_binaries(pytestconfig):
    """An earlier release, whose data must open."""
    return (pytestconfig.option.legacy_binaries or pytest.skip("this needs --legacy-binaries")).resolve()


@pytest.fixture(scope="module")
def directory(tmp_path_factory, request):
    """A temporary directory that the tests of one module share."""
    return tmp_path_factory.mktemp(request.path.stem)


@pytest.fixture
def stack():
    """Exits the contexts that a test has entered."""
    with ExitStack() as contexts:
        yield contexts
