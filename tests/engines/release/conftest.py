"""Provides the artifacts under test: a finished release with `--artifacts DIR`, or else the packaged test binaries."""

import platform
import tempfile
from pathlib import Path

import pytest

from tests.engines.kubernetes.engine import IMAGE
from tests.engines.release.artifacts import ARCHITECTURES, MAINTAINER, Artifacts
from tests.support import tools
from tests.support.processes import run


def pytest_addoption(parser):
    text = "release: test this output of deploy/release, including its arm64 binaries"
    parser.getgroup("sojourn").addoption("--artifacts", type=Path, metavar="DIR", help=text)


def pytest_generate_tests(metafunc):
    """`architecture` is each one that the release contains, and `server_architecture` each one with real binaries."""
    finished = metafunc.config.option.artifacts
    present = [it for it in ARCHITECTURES if not finished or any(finished.glob(f"*_{it}.deb"))]
    for name, values in {"architecture": present, "server_architecture": present if finished else ["amd64"]}.items():
        if name in metafunc.fixturenames:
            metafunc.parametrize(name, values)


@pytest.fixture(scope="session", autouse=True)
def cross_tools():
    if platform.machine() != "x86_64":
        pytest.skip("the release suite needs an amd64 host")
    tools.apt("gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross", "qemu-user")


@pytest.fixture(scope="session")
def keyring():
    """The environment in which GnuPG has the maintainer's key."""
    tools.apt("gpg", "gpg-agent")
    # The path of the agent's socket must be short.
    with tempfile.TemporaryDirectory() as home:
        env = {"GNUPGHOME": home}
        run("gpg", "--batch", "--passphrase=", "--quick-generate-key", MAINTAINER, "ed25519", env=env)
        yield env
        run("gpgconf", "--kill", "gpg-agent", env=env)


@pytest.fixture(scope="session")
def signed_release(build_release, keyring, version, tmp_path_factory):
    """The test binaries for amd64, and stand-ins for arm64."""
    stand_ins = tmp_path_factory.mktemp("arm64")
    for name in ("sojourn", "sojournd"):
        definition = f'-DVERSION_LINE="{name} {version} (stand-in)"'
        run("aarch64-linux-gnu-gcc", definition, "-o", stand_ins / name, Path(__file__).with_name("stand_in.c"))
    output = tmp_path_factory.mktemp("release")
    options = ["--fast", "--binaries", stand_ins, "--tag", f"v{version}", "--image", IMAGE, "--sign", MAINTAINER]
    build_release(*options, output, **keyring)
    return output


@pytest.fixture(scope="session")
def artifacts(request, version, container_storage):
    directory = request.config.option.artifacts or request.getfixturevalue("signed_release")
    return Artifacts(directory.resolve(), version, container_storage)
