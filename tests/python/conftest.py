"""Installs the wheel outside the checkout, and starts a cluster for it."""

import sys

import pytest

from tests.python.package import PACKAGE, REQUIREMENTS, build_python
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.provider import running_provider

GATEWAY_CONFIG = """
[[http.gateway]]
name = "django"
namespace = "shop"
cookie = "sessionid"
"""


@pytest.fixture(scope="session")
def python(tmp_path_factory):
    """A new environment with a wheel that is built from the checkout."""
    directory = tmp_path_factory.mktemp("venv")
    python = tools.create_venv(directory)
    tools.pip(build_python(), "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", directory, PACKAGE)
    (wheel,) = directory.glob("*.whl")
    wheels = tools.cached(
        "wheels", (REQUIREMENTS, sys.version), lambda it: tools.pip(python, "download", "--dest", it, *REQUIREMENTS)
    )
    # Only the wheel's metadata may pull in its dependencies.
    tools.pip(python, "install", "--no-compile", "--no-index", "--find-links", wheels, f"{wheel}[django]", "pytest")
    return python


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with running_provider(directory) as provider_config, Cluster(binaries, directory, eu=1, us=1) as cluster:
        yield cluster.up(config=GATEWAY_CONFIG + provider_config)
