"""Runs the Go and Java examples with the commands of the gRPC guide, in a copy without generated files."""

import re
import shutil

import pytest

from tests.support import ROOT, pages, tools
from tests.support.cluster import Cluster
from tests.support.processes import run
from tests.support.terminal import Terminal

GUIDE = "docs/guides/grpc.md"
# Debian's Maven prints these even if its output is not a terminal.
COLOR_CODE = re.compile(r"\x1b\[\d*m")


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    generated = shutil.ignore_patterns("bin", "sojourn", "target", "node_modules")
    shutil.copytree(ROOT / "examples", directory / "examples", ignore=generated)
    shutil.copytree(ROOT / "proto", directory / "proto")
    with Cluster(binaries, directory, eu=1, us=1) as cluster:
        yield cluster.up()


def check_example(cluster, heading):
    (commands,) = pages.blocks(GUIDE, "sh played", heading)
    (expected,) = pages.blocks(GUIDE, "text", "Go and Java examples")
    with Terminal(cluster.directory) as terminal:
        output = terminal.play(pages.substitute(commands, cluster.documented_ports()))
    assert COLOR_CODE.sub("", output).strip() == expected.strip()


def test_go(cluster):
    tools.go()
    tools.apt("protobuf-compiler")
    check_example(cluster, "Go")
    # The example compiles only once its stubs are generated.
    run("go", "vet", cwd=cluster.directory / "examples/grpc-go")


def test_java(cluster):
    tools.java()
    check_example(cluster, "Java")
