import os
import re

import pytest

from tests.backup.sites import Sites
from tests.support.s3 import BUCKET, S3Server


@pytest.fixture(scope="session")
def s3_server(tmp_path_factory):
    with S3Server(tmp_path_factory.mktemp("s3")) as server:
        yield server.start()


@pytest.fixture
def s3(s3_server, monkeypatch, tmp_path):
    """Points all commands at the test's server, whatever AWS settings the host has."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in s3_server.environment().items():
        monkeypatch.setenv(name, value)
    (tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))
    return s3_server


@pytest.fixture
def prefix(request):
    return re.sub(r"\W", "-", request.node.name)


@pytest.fixture
def bucket_url(s3, prefix):
    return f"s3://{BUCKET}/{prefix}"


@pytest.fixture(params=["directory", "bucket"])
def location(request, tmp_path):
    return request.getfixturevalue("bucket_url") if request.param == "bucket" else str(tmp_path / "backups")


@pytest.fixture(scope="module")
def sites(binaries, directory):
    with Sites(binaries, directory) as sites:
        yield sites
