"""The Python package, the versions that it is tested with, and how its own tests run."""

import shutil

from tests.support import ROOT, tools
from tests.support.processes import run

PACKAGE = ROOT / "client/python"
DJANGO = "Django==5.2.20"
REQUIREMENTS = (DJANGO, "aiohttp==3.14.5", "blake3==1.0.11", "pytest==9.2.0", "urllib3==2.8.1")
# What earlier releases of the package need.
PREVIOUS_REQUIREMENTS = ("anyio==4.16.0", "httpcore==1.0.9")


def build_python():
    """A Python that can build and type-check the package."""
    return tools.venv(*REQUIREMENTS, "django-stubs==6.1.4", "flit_core==4.2.0")


def environment(cluster):
    return {"SOJOURN_URL": cluster.url("eu"), "SOJOURN_API_KEY": cluster.api_key, **cluster.environment()}


def run_package_tests(python, cluster, name, directory, **variables):
    shutil.copytree(PACKAGE / "tests", directory / "tests")
    env = environment(cluster) | variables
    output = run(
        python, "-m", "pytest", "--quiet", "--tb=short", "--capture=no", f"tests/{name}", cwd=directory, env=env
    )
    print(output)
    assert "skipped" not in output.splitlines()[-1]
