"""Installs pinned third-party software in a cache outside the checkout."""

import fcntl
import hashlib
import os
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.processes import run

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "sojourn-ci"
INSTALL_TIMEOUT_S = 1_800
HELM = "kubernetes-helm=4.2.0"


def cached(name: str, inputs: object, install: Callable[[Path], object]) -> Path:
    """Returns a directory that `install` has filled. It runs again if `inputs` change, or if it was interrupted."""
    directory = CACHE / f"{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with Path(f"{directory}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / ".complete").exists():
            print(f"Installing {directory.name}", file=sys.stderr)
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            install(directory)
            (directory / ".complete").touch()
    return directory


def add_to_path(directory: Path) -> None:
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"


def apt(*packages: str) -> None:
    """Installs the Debian packages that are missing."""
    states = run("dpkg-query", "--show", "--showformat=${Package} ${db:Status-Status}\n", *packages, status=None)
    missing = [package for package in packages if f"{package} installed" not in states.splitlines()]
    if not missing:
        return
    if os.geteuid() != 0:
        pytest.skip(f"installing {', '.join(missing)} needs root")
    apt_get = ["apt-get", "-qq", "-o", "DPkg::Lock::Timeout=600"]
    run(*apt_get, "update")
    run(*apt_get, "install", "--no-install-recommends", *missing, timeout=INSTALL_TIMEOUT_S)


def conda(*packages: str) -> Path:
    """Adds the programs of conda-forge packages to PATH, and returns their directory."""

    def install(directory: Path) -> None:
        options = ["--quiet", "--yes", "--prefix", directory / "env", "--channel", "conda-forge"]
        run("micromamba", "create", *options, *packages, timeout=INSTALL_TIMEOUT_S)

    programs = cached(packages[0].split("=")[0], packages, install) / "env/bin"
    add_to_path(programs)
    return programs


def npm_install(directory: Path, *arguments: object) -> None:
    options = ["--no-audit", "--no-fund", "--no-package-lock", "--prefer-offline", "--prefix", directory]
    run("npm", "install", *options, *arguments, cwd=directory)


def npm(*packages: str) -> Path:
    """Returns a node_modules directory with these packages."""
    return cached("npm", packages, lambda it: npm_install(it, "--legacy-peer-deps", *packages)) / "node_modules"


def biome() -> Path:
    return npm("@biomejs/biome@2.6.11") / ".bin/biome"


def go() -> None:
    """Puts Go 1.26 or later on PATH. Debian's is too old for current modules."""
    version = re.search(r"go1\.(\d+)", run("go", "version")) if shutil.which("go") else None
    if not version or int(version[1]) < 26:
        conda("go-nocgo=1.26.3")


def java() -> None:
    """Puts a JDK and Maven on PATH."""
    if not (shutil.which("mvn") and shutil.which("javac")):
        apt("maven", "default-jdk-headless")


def maven(*artifacts: str) -> str:
    """Returns a class path with these artifacts, without their dependencies."""

    def install(directory: Path) -> None:
        goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy"
        for artifact in artifacts:
            run("mvn", "--batch-mode", goal, f"-Dartifact={artifact}", f"-DoutputDirectory={directory}", cwd=directory)

    java()
    return f"{cached('maven', artifacts, install)}/*"


def pip(python: Path, *arguments: object) -> None:
    run(sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "--python", python, *arguments)


def create_venv(directory: Path) -> Path:
    """Returns the new environment's Python. It has no pip, which would take several seconds to install."""
    run(sys.executable, "-m", "venv", "--without-pip", directory)
    return directory / "bin/python"


def venv(*packages: str) -> Path:
    """Returns a Python that has these packages."""
    inputs = (packages, sys.version, sys.base_prefix)
    return cached("venv", inputs, lambda it: pip(create_venv(it), "install", "--no-compile", *packages)) / "bin/python"


def source_distribution(package: str) -> Path:
    """Unpacks the source of a PyPI package, because wheels omit the tests."""
    name = package.split("==")[0]

    def install(directory: Path) -> None:
        pip(Path(sys.executable), "download", "--no-deps", "--no-binary", name, "--dest", directory, package)
        run("tar", "xf", *directory.glob("*.tar.gz"), "--strip-components=1", cwd=directory)

    return cached(name, package, install)


def from_script(script: Path) -> Path:
    """Returns the directory that an installation script has filled."""
    return cached(script.parent.name, script.read_text(), lambda it: run(script, it, timeout=INSTALL_TIMEOUT_S))
