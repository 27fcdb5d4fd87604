"""Checks the input validation of deploy/release, and the contents of its artifacts."""

import json
import re
import shutil

import pytest

from tests.engines.kubernetes.engine import IMAGE
from tests.engines.release.artifacts import ARCHITECTURES, PAGE, inline_command
from tests.support import ROOT, pages, tools
from tests.support.processes import run, run_combined

VERSION_FIELDS = [
    ("deploy/helm/sojourn/Chart.yaml", "version"),
    ("deploy/helm/sojourn/Chart.yaml", "appVersion"),
    ("client/python/pyproject.toml", "version"),
    ("client/typescript/package.json", "version"),
    ("package.json", "version"),
]
VALIDATE_SBOM = """
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_6).validate_str(sys.stdin.read()))
"""


@pytest.mark.parametrize(
    ("arguments", "status", "message"),
    [
        (["--tag", "v99.0.0"], 1, "the tag is v99.0.0"),
        (["--sign", "unknown@sojourn.example"], 1, "GnuPG has no secret key"),
        (["--architecture", "i386"], 2, "must be amd64 or arm64"),
        (["--binaries", ROOT / "deploy"], 2, "must contain sojourn and sojournd"),
    ],
    ids=["tag", "key", "architecture", "binaries"],
)
def test_wrong_argument_is_rejected(build_release, keyring, tmp_path, arguments, status, message):
    assert message in build_release(*arguments, tmp_path / "out", status=status, **keyring)
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(("file", "field"), VERSION_FIELDS)
def test_mismatched_version_is_rejected(build_release, version, tmp_path, file, field):
    manifests = {name for name, _ in VERSION_FIELDS}
    run("cp", "--parents", "-r", "Cargo.toml", "deploy/release", "deploy/packaging", *manifests, tmp_path, cwd=ROOT)
    manifest = tmp_path / file
    manifest.write_text(re.sub(rf'(?m)^( *"?{field}\W+){re.escape(version)}', r"\g<1>99.0.0", manifest.read_text()))
    assert f"the {field} in {file} is 99.0.0" in build_release(tmp_path / "out", source=tmp_path, status=1)
    assert not (tmp_path / "out").exists()


def test_files_are_those_that_the_manual_lists(signed_release, version):
    names = re.findall(r"(?m)^\| `(\S*(?:VERSION|SHA256)\S*)` \|", (ROOT / PAGE).read_text())
    expected = {pages.substitute(name, {"VERSION": version, "ARCH": it}) for name in names for it in ARCHITECTURES}
    assert {it.name for it in signed_release.iterdir()} == expected


def test_checksums_cover_every_artifact(artifacts):
    (block,) = pages.blocks(PAGE, "sh", "Verify")
    checked = run("bash", "-ec", block, cwd=artifacts.directory).splitlines()
    assert set(checked) == {f"{it.name}: OK" for it in artifacts.directory.iterdir() if it.stem != "SHA256SUMS"}


def test_signature_covers_the_checksums(signed_release, keyring, tmp_path):
    for name in ("SHA256SUMS", "SHA256SUMS.asc"):
        shutil.copy(signed_release / name, tmp_path)
    verify = inline_command("gpg --verify SHA256SUMS.asc SHA256SUMS").split()
    run(*verify, cwd=tmp_path, env=keyring)
    with (tmp_path / "SHA256SUMS").open("a") as checksums:
        checksums.write(f"{'0' * 64}  added\n")
    assert "BAD signature" in run_combined(*verify, cwd=tmp_path, env={**keyring, "LC_ALL": "C"}, status=1)


def test_binaries_are_stripped_and_run(artifacts, architecture, tmp_path):
    emulator = artifacts.emulator_command(architecture)
    directories = [
        artifacts.install_tarball(architecture, tmp_path / "tarball"),
        artifacts.extract_package(architecture, tmp_path / "package"),
        artifacts.image_root(architecture) / "usr/bin",
    ]
    for binary in (directory / name for directory in directories for name in ("sojourn", "sojournd")):
        sections = run("readelf", "--section-headers", "--wide", binary)
        assert ".symtab" not in sections and ".debug_info" not in sections, binary
        assert run(*emulator, binary, "--version").startswith(f"{binary.name} {artifacts.version} (")


def test_package_and_images_declare_their_architecture(artifacts, architecture):
    fields = run("dpkg-deb", "--field", artifacts.file(f"*_{architecture}.deb"), "Version", "Architecture")
    assert fields.splitlines() == [f"Version: {artifacts.version}", f"Architecture: {architecture}"]
    version = artifacts.version
    for tag, program in {
        "latest": "sojournd",
        version: "sojournd",
        "dev": "sojourn",
        f"{version}-dev": "sojourn",
    }.items():
        image = json.loads(artifacts.buildah("inspect", artifacts.create_container(architecture, tag)))["Docker"]
        assert image["architecture"] == architecture
        assert image["config"]["Entrypoint"][0] == f"/usr/bin/{program}"


def test_chart_uses_the_released_image(signed_release, version):
    assert f"{IMAGE}:{version}" in run("helm", "template", "eu", signed_release / f"sojourn-{version}.tgz")


def test_sbom_is_valid_and_describes_nothing_of_the_build_machine(artifacts, architecture):
    text = artifacts.file(f"*-{architecture}.cdx.json").read_text()
    run(tools.venv("cyclonedx-python-lib[json-validation]==11.14.0"), "-c", VALIDATE_SBOM, stdin=text)
    sbom = json.loads(text)
    assert {it for it in re.findall(r'"([^"]*)"', text) if it.startswith("/") or "://" in it} == {
        sbom["$schema"],
        "/Cargo.lock",
    }
    assert sbom["metadata"]["component"]["version"] == artifacts.version
    assert all(it["licenses"] for it in sbom["components"])
    names = {it["name"] for it in sbom["components"]}
    assert names >= {"sojourn_cli", "sojourn_node", "lua-src", "ring", "sled", "tikv-jemalloc-sys"}
    assert not names & {"sojourn_sim", "turmoil", "proptest", "serde_derive", "cc", "luajit-src"}


def test_sbom_has_every_crate_that_the_binaries_name(artifacts, server_architecture, tmp_path):
    """Panic messages contain the paths of source files."""
    binaries = artifacts.install_tarball(server_architecture, tmp_path / "bin")
    content = b"".join(it.read_bytes() for it in binaries.iterdir())
    named = {it.decode() for it in re.findall(rb"/registry/src/[^/]+/([\w.+-]+)/src/", content)}
    sbom = json.loads(artifacts.file(f"*-{server_architecture}.cdx.json").read_text())
    assert len(named) > 100
    assert named <= {f"{it['name']}-{it['version']}" for it in sbom["components"]}


def test_manual_has_every_page(artifacts, tmp_path):
    run("tar", "--extract", "--strip-components=1", "--file", artifacts.file("*-manual.tar.gz"), cwd=tmp_path)
    assert "Sojourn" in (tmp_path / "index.html").read_text()
    listed = re.findall(r"\]\((\w[\w/-]*)\.md\)", (ROOT / "docs/README.md").read_text())
    assert listed
    for page in listed:
        assert (tmp_path / f"{page}.html").exists() or (tmp_path / page / "index.html").exists(), page
