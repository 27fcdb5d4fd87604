"""Runs the session libraries' own tests against a node."""

import shutil

import pytest

from tests.frameworks.libraries import DJANGO, DJANGO_REDIS, EXPRESS, PYTHON, settings
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.processes import run_combined

# With the version of node-redis that each is made for.
CONNECT_REDIS = (("connect-redis@8.1.0", "redis@4.7.1"), ("connect-redis@9.0.0", "redis@5.12.5"))


@pytest.fixture(scope="module")
def port(binaries, directory):
    with Cluster(binaries, directory, eu=1) as cluster:
        yield cluster.up(config='[[redis.prefix]]\nstarts_with = "sess:"\nlisted = true\n').nodes[0].redis_port


def run_suite(*command, **options):
    lines = run_combined(*command, timeout=300, **options).splitlines()
    summary = [line for line in lines if " passed" in line or line.startswith(("Ran ", "OK"))]
    assert summary, lines
    print("", *summary, sep="\n")


@pytest.mark.parametrize(("store", "client"), CONNECT_REDIS)
def test_connect_redis(port, tmp_path, store, client):
    (tmp_path / "node_modules").symlink_to(tools.npm(*EXPRESS, store, client, "ioredis@5.11.1", "vitest@3.2.7"))
    (tmp_path / "testdata").mkdir()
    package = tmp_path / "node_modules/connect-redis"
    (tmp_path / "index.ts").write_text((package / "index.ts").read_text())
    cases = (package / "index_test.ts").read_text()
    # They write 1,000 keys that live for a second, and count them: that would test the speed of this machine.
    cases = cases.replace("Date.now() + 1000)", "Date.now() + 60_000)")
    (tmp_path / "index.test.ts").write_text(cases.replace('from "./"', 'from "./index"'))
    # They would start their own Redis.
    server = "export async function connect() {}\nexport async function disconnect() {}\n"
    (tmp_path / "testdata/server.ts").write_text(f"export const port = {port}\n{server}")
    run_suite(tmp_path / "node_modules/.bin/vitest", "run", "--testTimeout=60000", "--no-cache", cwd=tmp_path)


def test_django(port, tmp_path):
    at_node = settings("django").split("SESSION_ENGINE")[0].replace("PORT/0", str(port))
    (tmp_path / "at_node.py").write_text(f"from test_sqlite import *\n{at_node}")
    arguments = ["runtests.py", "--settings=at_node", "--parallel=1", "cache.tests.RedisCacheTests", "sessions_tests"]
    source = tools.source_distribution(DJANGO)
    run_suite(tools.venv(*PYTHON["newer"]), *arguments, cwd=source / "tests", env={"PYTHONPATH": tmp_path})


def test_django_redis(port, tmp_path):
    source = shutil.copytree(tools.source_distribution(DJANGO_REDIS), tmp_path / "source")
    config = source / "tests/settings/sqlite.py"
    config.write_text(config.read_text().replace(":6379", f":{port}"))
    options = ["-o", "addopts=", "-o", "pythonpath=. tests", "-k", "sqlite]"]
    run_suite(tools.venv(*PYTHON["newer"]), "-m", "pytest", "tests/test_session.py", *options, cwd=source)
