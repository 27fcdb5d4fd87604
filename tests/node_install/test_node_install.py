"""Installs the Node.js package in each documented way, outside the checkout, and runs its first example."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import ROOT, tools
from tests.support.cluster import Cluster
from tests.support.node_package import copy_sources, pack
from tests.support.processes import run

FIRST_EXAMPLE = re.compile(r"```js played\n(.*?)```\n\n```text\n(.*?)```", re.DOTALL)
CREATE_STORES = """
require("sojourn-client/express").sojournSession({ secret: "secret" });
new (require("sojourn-client/fastify").SojournStore)();
"""


@pytest.fixture(scope="module")
def cluster(binaries: Path, directory: Path) -> Iterator[Cluster]:
    with Cluster(binaries, directory, eu=1) as cluster:
        yield cluster.up()


def prepare_source(kind: str, checkout: Path) -> object:
    package = copy_sources(checkout)
    if kind == "git":
        git = ["git", "-C", checkout, "-c", "user.name=test", "-c", "user.email=test@example.com"]
        for command in (["init"], ["add", "."], ["commit", "--message", "Test"]):
            run(*git, *command)
        return f"git+{checkout.as_uri()}"
    return pack(package) if kind == "tarball" else package


@pytest.mark.parametrize("kind", ["tarball", "directory", "git"])
def test_first_example_runs(cluster: Cluster, tmp_path: Path, kind: str) -> None:
    application = tmp_path / "application"
    application.mkdir()
    tools.npm_install(application, prepare_source(kind, tmp_path / "checkout"), "express-session@1.19.0")
    code, shown = FIRST_EXAMPLE.findall((ROOT / "docs/guides/node.md").read_text())[0]
    (application / "first.mjs").write_text(code)
    env = {"SOJOURN_URL": cluster.url("eu"), "SOJOURN_API_KEY": cluster.api_key}
    assert run("node", "first.mjs", cwd=application, env=env) == shown
    run("node", "--eval", CREATE_STORES, cwd=application, env=env)
