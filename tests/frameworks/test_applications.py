"""Unchanged web applications with their Redis session libraries. Each request goes to the next region."""

import shutil

import pytest

from tests.frameworks.libraries import APPS, EXPRESS, PYTHON, settings
from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run

EXPRESS_STORES = (
    ("connect-redis@7.1.1", "redis@4.7.1"),
    ("connect-redis@9.0.0", "redis@5.12.5"),
    ("connect-redis@11.0.0", "redis@6.4.0"),
    ("connect-redis@8.1.0", "ioredis@5.11.1"),
    ("connect-redis@8.1.0", "ioredis@6.2.0"),
)
# What the browser asks for, and what it must be shown. The last two: a request that began before the logout ends
# after it, and then the session is still over.
EXPECTED = "login=in me=ada count=1 count=2 me=ada logout=out me=nobody login=in late=out me=nobody"


@pytest.fixture(scope="module", params=["eu", "eu,us,ap"])
def cluster(request, binaries, tmp_path_factory):
    with Cluster(binaries, tmp_path_factory.mktemp("cluster"), **dict.fromkeys(request.param.split(","), 1)) as cluster:
        cluster.up()
        if len(cluster.regions) > 1:
            # The next request comes sooner than a write reaches another region by itself.
            cluster.cli("policy", "set", "redis", "--write-consistency", "each-quorum")
        yield cluster


def browse(cluster, guide, store, *command):
    env = {
        "SOJOURN": cluster.binaries / "sojourn",
        "CLUSTER": cluster.data,
        "REDIS_PORTS": ",".join(str(node.redis_port) for node in cluster.nodes),
        "SETTINGS": settings(guide),
        "STORE": store,
    }
    return run(*command, cwd=APPS, env=env, timeout=60).strip()


@pytest.mark.parametrize(("store", "client"), EXPRESS_STORES)
def test_express(cluster, tmp_path, store, client):
    (tmp_path / "node_modules").symlink_to(tools.npm(*EXPRESS, store, client))
    script = shutil.copy(APPS / "express.cjs", tmp_path)
    assert browse(cluster, "express", client.split("@")[0], "node", script) == EXPECTED


@pytest.mark.parametrize("store", ["redis", "cachelib"])
@pytest.mark.parametrize("versions", PYTHON)
def test_flask(cluster, versions, store):
    assert browse(cluster, "flask", store, tools.venv(*PYTHON[versions]), "flask_app.py") == EXPECTED


@pytest.mark.parametrize("store", ["cache", "cached_db", "django-redis"])
@pytest.mark.parametrize("versions", PYTHON)
def test_django(cluster, versions, store):
    assert browse(cluster, "django", store, tools.venv(*PYTHON[versions]), "django_app.py") == EXPECTED


def test_doctor_reports_sessions_that_django_only_caches(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=5, us=5) as cluster:

        def is_reported():
            return "cached_db" in run(*cluster.command, "doctor", status=None)

        cluster.up()
        cluster.cli("policy", "set", "redis", "--write-consistency", "each-quorum")
        command = (tools.venv(*PYTHON["newer"]), "django_app.py")
        browse(cluster, "django", "cache", *command)
        cluster.cli("link", "cut", "eu", "us", "--reset")
        assert not is_reported()
        browse(cluster, "django", "cached_db", *command)
        wait_until("doctor reports cached_db", is_reported)


def test_laravel(cluster):
    assert browse(cluster, "php", "phpredis", "php", "laravel.php") == EXPECTED
