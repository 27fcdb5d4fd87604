"""Installs each artifact outside the checkout, and has it serve a session. arm64 binaries run under QEMU."""

import json
import os
import tempfile
from pathlib import Path

import pytest

from tests.engines.release.artifacts import inline_command, write_launchers
from tests.support import ROOT, pages, tools
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.processes import run


@pytest.fixture
def shared_directory():
    """A directory for the cluster's files, which a container's user can write to."""
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o777)
        yield Path(directory)


@pytest.fixture(scope="module")
def client_environment(artifacts, directory):
    binaries = artifacts.install_tarball("amd64", directory / "bin")
    with Cluster(binaries, directory, eu=1) as cluster:
        cluster.up()
        yield {"SOJOURN_URL": cluster.url("eu"), "SOJOURN_API_KEY": cluster.api_key}


def check_sessions(binaries, directory):
    """Uses gRPC, HTTP, and the Redis port with its Lua interpreter."""
    with Cluster(binaries, directory, eu=1) as cluster:
        (node,) = cluster.start().nodes
        created = cluster.cli("session", "create", "--namespace", NAMESPACE, "--attr", "theme=dark", "--json")
        session_id = json.loads(created)["session_id"]
        assert cluster.call("eu", "Get", sessionId=session_id)["session"]["attributes"] == {"theme": {"text": "dark"}}
        with node.connect() as redis:
            assert redis.text("EVAL", "return redis.call('SET', KEYS[1], 'fig')", "1", "cart") == "OK"
            assert redis.text("GET", "cart") == "fig"


def test_tarball(artifacts, server_architecture, tmp_path):
    binaries = artifacts.install_tarball(server_architecture, tmp_path / "bin")
    command = artifacts.emulator_command(server_architecture)
    check_sessions(write_launchers(tmp_path / "launchers", command, binaries), tmp_path)


def test_debian_package(artifacts, server_architecture, shared_directory, tmp_path):
    if server_architecture == "amd64":
        tools.apt("debootstrap")
        container = artifacts.buildah("from", "scratch")
        artifacts.buildah("add", container, tools.from_script(ROOT / "tests/engines/systemd/install") / "debian", "/")
        downloads = [f"--volume={artifacts.directory}:/downloads:ro", "--workingdir=/downloads"]
        install = inline_command("apt install ./sojourn_*_amd64.deb")
        run(*artifacts.container_command(container, *downloads), "sh", "-c", f"{install} --yes --no-install-recommends")
        volume = f"--volume={shared_directory}:{shared_directory}"
        command = artifacts.container_command(container, "--user=sojourn", volume)
        binaries = Path("/usr/bin")
    else:
        # Emulating a whole system would require changes to the host's kernel settings.
        command = artifacts.emulator_command(server_architecture)
        binaries = artifacts.extract_package(server_architecture, tmp_path / "package")
    check_sessions(write_launchers(tmp_path / "launchers", command, binaries), shared_directory)


def test_image(artifacts, server_architecture, shared_directory, tmp_path):
    """The Docker suite runs the entry points and health checks of both images."""
    if server_architecture == "amd64":
        volume = f"--volume={shared_directory}:{shared_directory}"
        command = artifacts.container_command(artifacts.create_container("amd64"), volume)
        binaries = Path("/usr/bin")
    else:
        command = artifacts.emulator_command(server_architecture)
        binaries = artifacts.image_root(server_architecture) / "usr/bin"
    check_sessions(write_launchers(tmp_path / "launchers", command, binaries), shared_directory)


def test_wheel(artifacts, client_environment, tmp_path):
    python = tools.create_venv(tmp_path / "venv")
    pattern = inline_command("pip install sojourn_client-*.whl").split()[-1]
    tools.pip(python, "install", "--no-compile", artifacts.file(pattern))
    (example,) = pages.blocks("client/python/README.md", "python played")
    assert run(python, "-c", example, cwd=tmp_path, env=client_environment) == "{'theme': 'dark'}\n"


def test_npm_package(artifacts, client_environment, tmp_path):
    tools.npm_install(tmp_path, artifacts.file(inline_command("npm install ./sojourn-client-*.tgz").split("./")[-1]))
    (example,) = pages.blocks("client/typescript/README.md", "js played")
    (tmp_path / "example.mjs").write_text(example)
    assert run("node", "example.mjs", cwd=tmp_path, env=client_environment) == "{ theme: 'dark' }\n"
