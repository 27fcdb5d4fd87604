"""Installs the tools, builds the wheel, and installs it in a new virtual environment."""

import re
import subprocess
import sys
from pathlib import Path

from proxies import TOOLS

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PACKAGE = ROOT / "client/python"
REQUIREMENTS = HERE / "requirements.txt"
CACHE = TOOLS / "python-client"
# The versions of mypy and ruff come from the gate's requirements. pip needs setuptools to download Django's source.
TOOL_PACKAGES = ["mypy", "ruff", "django-stubs==6.1.4", "flit_core==4.2.0", "setuptools==84.2.1"]


def create_environment(environment):
    # Installing pip takes several seconds, so the system's pip manages the environment.
    subprocess.run([sys.executable, "-m", "venv", "--clear", "--without-pip", environment], check=True)


def pip(*arguments, environment=CACHE):
    command = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "--python", environment]
    subprocess.run([*command, *arguments], check=True)


def install_tools():
    constraints = ROOT / ".ci/requirements.txt"
    wanted = "\n".join([*TOOL_PACKAGES, REQUIREMENTS.read_text(), constraints.read_text()])
    stamp = CACHE / "installed"
    if stamp.exists() and stamp.read_text() == wanted:
        return
    create_environment(CACHE)
    pip("download", "--dest", CACHE / "wheels", "--requirement", REQUIREMENTS)
    pip("install", "--no-compile", "--constraint", constraints, "--requirement", REQUIREMENTS, *TOOL_PACKAGES)
    download_django_tests()
    stamp.write_text(wanted)


def download_django_tests():
    """Django's wheel omits its tests, so take them from the source distribution."""
    django = re.search("Django==.*", REQUIREMENTS.read_text())[0]
    pip("download", "--no-deps", "--no-binary", "Django", "--no-build-isolation", "--dest", CACHE, django)
    (source,) = CACHE.glob("*.tar.gz")
    members = ["--wildcards", "*/tests/sessions_tests", "--strip-components=1"]
    subprocess.run(["tar", "xf", source, *members], cwd=CACHE, check=True)


def install_wheel(environment):
    create_environment(environment)
    pip("wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", environment, PACKAGE)
    (wheel,) = environment.glob("*.whl")
    # Only the wheel's metadata may pull in its dependencies.
    source = ["--no-index", "--find-links", CACHE / "wheels", "--constraint", REQUIREMENTS]
    pip("install", "--no-compile", *source, f"{wheel}[django]", "pytest", environment=environment)
