"""Lints and packs client/typescript, installs it outside the checkout, and tests it against two regions."""

import json
import shutil

import pytest

from tests.support import ROOT, tools
from tests.support.cluster import Cluster
from tests.support.nodejs import copy_scripts, run_node_tests
from tests.support.ports import reserve_ports
from tests.support.processes import run
from tests.support.provider import running_provider

PACKAGE = ROOT / "client/typescript"
PAGES = [ROOT / "docs/guides/node.md", ROOT / "docs/guides/express.md", PACKAGE / "README.md"]
TESTS = sorted(file.name.removesuffix(".test.mjs") for file in PACKAGE.glob("test/*.test.mjs"))
APPLICATION_PACKAGES = ["express@5.3.0", "express-session@1.19.0", "passport@0.7.0", "compression@1.8.2"]
NODE_CONFIG = """
[[http.gateway]]
name = "shop"
namespace = "default"
cookie = "connect.sid"
cookie_format = "express"
"""


def development_dependencies():
    versions = json.loads((PACKAGE / "package.json").read_text())["devDependencies"]
    return [f"{name}@{version}" for name, version in versions.items()]


@pytest.fixture(scope="module")
def build(directory):
    """A copy of the package, so that the build leaves nothing in the checkout."""
    build = directory / "checkout/client/typescript"
    shutil.copytree(PACKAGE, build, ignore=shutil.ignore_patterns("node_modules", "dist", "*.tgz"))
    shutil.copy(ROOT / "LICENSE", build.parents[1])
    (build / "node_modules").symlink_to(tools.npm(*development_dependencies()))
    return build


@pytest.fixture(scope="module")
def tarball(build):
    """Packing runs tsc."""
    run("npm", "pack", cwd=build)
    (tarball,) = build.glob("*.tgz")
    return tarball


@pytest.fixture(scope="module")
def application(directory, tarball):
    application = directory / "application"
    (application / "pages").mkdir(parents=True)
    for page in PAGES:
        shutil.copy(page, application / "pages")
    types = [package for package in development_dependencies() if package.startswith("@types/")]
    tools.npm_install(application, tarball, *APPLICATION_PACKAGES, *types)
    return copy_scripts(PACKAGE / "test", application)


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with running_provider(directory) as provider_config, Cluster(binaries, directory, eu=1, us=1) as cluster:
        yield cluster.up(config=NODE_CONFIG + provider_config)


def test_lint_biome(build):
    run(build / "node_modules/.bin/biome", "ci", "--error-on-warnings", "--colors=off", cwd=build)


def test_lint_package_and_an_application_compile(build, application):
    options = ["--noEmit", "--strict", "--module", "node16", "--target", "es2023", "--types", "node"]
    run(build / "node_modules/.bin/tsc", *options, "types.mts", cwd=application)


def test_package_has_a_license_and_no_dependencies(tarball, tmp_path):
    tools.npm_install(tmp_path, tarball)
    assert [path.name for path in tmp_path.glob("node_modules/[!.]*")] == ["sojourn-client"]
    run("node", "--eval", "require('sojourn-client')", cwd=tmp_path)
    assert (tmp_path / "node_modules/sojourn-client/LICENSE").exists()


@pytest.mark.parametrize("name", TESTS)
def test_package(application, cluster, name):
    tools.apt("curl")
    # The tests must pass the cluster's CA themselves.
    env = {**cluster.environment(), "APP_PORT": reserve_ports(), "NODE_EXTRA_CA_CERTS": None}
    run_node_tests(application / f"{name}.test.mjs", env)
