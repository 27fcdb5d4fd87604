"""The sandbox in which the engines run, and the release artifacts."""

import os
import sys
import tempfile
import threading
from pathlib import Path

import pytest

from tests.engines.http_port import SandboxProvider
from tests.support import ROOT, tools
from tests.support.processes import run, run_combined
from tests.support.sandbox import SANDBOX_SCRIPT, Sandbox

PREVIOUS_RELEASE = "7983501e"


@pytest.fixture(scope="module")
def sandbox(binaries):
    if reason := run(SANDBOX_SCRIPT, "check", status=None).strip():
        pytest.skip(reason)
    tools.apt("iproute2", "procps")
    # The directory's name also names the cgroup, so it must be unique on this host.
    with tempfile.TemporaryDirectory() as scratch, pytest.MonkeyPatch.context() as environment:
        home = Path(scratch, f"engine-{os.getpid()}")
        # Restoring PATH also removes the programs that the engine adds to it.
        environment.setenv("PATH", f"{os.environ['PATH']}:/usr/sbin:/sbin")
        run(SANDBOX_SCRIPT, "up", home)
        try:
            yield Sandbox(home)
        finally:
            run(SANDBOX_SCRIPT, "down", home)


@pytest.fixture(scope="module")
def provider(sandbox, tmp_path_factory):
    with SandboxProvider(sandbox, tmp_path_factory.mktemp("provider")) as provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        yield provider
        provider.shutdown()


@pytest.fixture(scope="module")
def previous_checkout(pytestconfig, tmp_path_factory):
    """The source of the previous release, with its binaries in `bin`."""
    if not pytestconfig.option.old_binaries:
        pytest.skip("the upgrade needs --old-binaries")
    checkout = tmp_path_factory.mktemp("previous")
    run("git", "archive", "--output", checkout / "source.tar", PREVIOUS_RELEASE, cwd=ROOT)
    run("tar", "xf", "source.tar", cwd=checkout)
    (checkout / "bin").symlink_to(pytestconfig.option.old_binaries.resolve())
    return checkout


@pytest.fixture(scope="module")
def has_failed(request):
    """Returns whether a test of this module has failed, so that a fixture can print its engine's logs."""
    before = request.session.testsfailed
    return lambda: request.session.testsfailed > before


@pytest.fixture(scope="session")
def version(binaries):
    return run(binaries / "sojournd", "--version").split()[1]


@pytest.fixture(scope="session")
def container_storage():
    """The environment that keeps buildah out of the host's storage. The vfs driver works on any file system."""
    tools.apt("buildah")
    with tempfile.TemporaryDirectory() as storage:
        config = Path(storage, "storage.conf")
        config.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{storage}/graph"\nrunroot = "{storage}/run"\n')
        yield {"CONTAINERS_STORAGE_CONF": config}


@pytest.fixture(scope="session")
def build_release(binaries, container_storage):
    """Runs deploy/release on the prebuilt binaries."""
    tools.apt("binutils")
    # The tests' own Python has pip, which the system's may lack.
    programs = [tools.conda(tools.HELM), tools.conda("syft=1.44.0"), Path(sys.executable).parent]

    def build(*arguments, source=ROOT, status=0, **variables):
        env = {**container_storage, **variables, "PATH": ":".join(map(str, [*programs, os.environ["PATH"]]))}
        return run_combined(source / "deploy/release", "--binaries", binaries, *arguments, env=env, status=status)

    return build


@pytest.fixture(scope="module")
def release(build_release, version, directory):
    build_release("--fast", "--tag", f"v{version}", "--image", "registry.example/sojourn", directory / "release")
    return directory / "release"
