"""Checks the artifacts of deploy/release. This needs no container engine; the Docker suite tests the images."""

import itertools
import re
import shutil

import pytest

from tests.support import ROOT
from tests.support.processes import run


def test_mismatched_tag_is_rejected(build_release, tmp_path):
    assert "the tag is v99.0.0" in build_release("--tag", "v99.0.0", tmp_path / "out", status=1)
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize("field", ["version", "appVersion"])
def test_mismatched_chart_is_rejected(build_release, version, tmp_path, field):
    shutil.copy(ROOT / "Cargo.toml", tmp_path)
    chart = shutil.copytree(ROOT / "deploy", tmp_path / "deploy") / "helm/sojourn/Chart.yaml"
    chart.write_text(re.sub(rf"(?m)^{field}:.*", f"{field}: 99.0.0", chart.read_text()))
    output = build_release("--tag", f"v{version}", tmp_path / "out", source=tmp_path, status=1)
    assert f"the chart's {field} is 99.0.0" in output
    assert not (tmp_path / "out").exists()


def test_checksums_cover_every_artifact(release):
    run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=release)
    assert len((release / "SHA256SUMS").read_text().splitlines()) == 4


def test_binaries_are_stripped_and_run(release, version, tmp_path):
    archive = f"sojourn-{version}-linux-{run('dpkg', '--print-architecture').strip()}"
    run("tar", "--extract", "--file", release / f"{archive}.tar.gz", cwd=tmp_path)
    run("dpkg-deb", "--extract", *release.glob("sojourn_*.deb"), tmp_path / "package")
    for directory, name in itertools.product((archive, "package/usr/bin"), ("sojourn", "sojournd")):
        binary = tmp_path / directory / name
        sections = run("readelf", "--section-headers", "--wide", binary)
        assert ".symtab" not in sections and ".debug_info" not in sections, binary
        assert run(binary, "--version").startswith(f"{name} {version} (")


def test_chart_uses_the_released_image(release, version):
    assert f"registry.example/sojourn:{version}" in run("helm", "template", "eu", release / f"sojourn-{version}.tgz")
