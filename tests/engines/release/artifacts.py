"""Installs the files of a release outside the checkout."""

import shlex
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.support import ROOT, pages
from tests.support.processes import run

ARCHITECTURES = ("amd64", "arm64")
MAINTAINER = "release@sojourn.example"
PAGE = "docs/start/install.md"


def inline_command(command: str) -> str:
    assert f"`{command}`" in (ROOT / PAGE).read_text(), f"{PAGE} no longer shows this command"
    return command


def write_launchers(directory: Path, command: Sequence[object], binaries: Path) -> Path:
    """Creates scripts named sojourn and sojournd, which run those in `binaries` through `command`."""
    directory.mkdir()
    for name in ("sojourn", "sojournd"):
        (directory / name).write_text(f'#!/bin/sh\nexec {shlex.join(map(str, [*command, binaries / name]))} "$@"\n')
        (directory / name).chmod(0o755)
    return directory


@dataclass
class Artifacts:
    directory: Path
    version: str
    container_storage: Mapping[str, object]

    def file(self, pattern: str) -> Path:
        (path,) = self.directory.glob(pattern)
        return path

    def buildah(self, *arguments: object) -> str:
        return run("buildah", *arguments, env=self.container_storage).strip()

    def create_container(self, architecture: str, tag: str = "latest") -> str:
        # Unlike Docker, Debian 12's buildah cannot read a compressed archive.
        with tempfile.NamedTemporaryFile() as archive:
            run("gzip", "--decompress", "--stdout", self.file(f"*-{architecture}-images.tar.gz"), stdout=archive)
            return self.buildah("from", "--quiet", f"docker-archive:{archive.name}:sojourn:{tag}")

    def image_root(self, architecture: str) -> Path:
        return Path(self.buildah("mount", self.create_container(architecture)))

    def container_command(self, container: str, *options: object) -> list[object]:
        """Runs its arguments in the container's file system, and on the host's network."""
        variables = [f"{name}={value}" for name, value in self.container_storage.items()]
        return ["env", *variables, "buildah", "run", "--isolation=chroot", *options, container, "--"]

    def emulator_command(self, architecture: str) -> list[object]:
        """Runs its arguments on this host. Binaries for arm64 get the libraries of their image."""
        return [] if architecture == "amd64" else ["qemu-aarch64", "-L", self.image_root(architecture)]

    def install_tarball(self, architecture: str, directory: Path) -> Path:
        directory.mkdir()
        (block,) = pages.blocks(PAGE, "sh", "Tarball")
        script = pages.substitute(block, {"amd64": architecture, "/usr/local/bin": directory})
        run("bash", "-ec", script, cwd=self.directory)
        return directory

    def extract_package(self, architecture: str, directory: Path) -> Path:
        run("dpkg-deb", "--extract", self.file(f"*_{architecture}.deb"), directory)
        return directory / "usr/bin"
