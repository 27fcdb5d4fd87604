"""Installs the sites and the packages that they switch to, and starts a cluster for them."""

import shutil
from pathlib import Path

import pytest

from tests.python.package import PACKAGE, REQUIREMENTS
from tests.support import node_package, tools
from tests.support.cluster import Cluster

HERE = Path(__file__).parent
NODE_STORES = ["connect-pg-simple@10.0.0", "connect-mongo@6.0.0", "mongodb@6.21.0", "connect-memcached@3.0.0"]
DJANGO_DRIVERS = ["psycopg[binary]==3.3.11", "redis==6.4.0", "pymemcache==4.0.0"]


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=3, us=1) as cluster:
        yield cluster.start("api.adopted_ids_allowed = true\n", with_wan=True)


@pytest.fixture(scope="module")
def express_command(tmp_path_factory):
    tarball = node_package.pack(node_package.copy_sources(tmp_path_factory.mktemp("checkout")))
    site = tmp_path_factory.mktemp("site")
    tools.npm_install(site, tarball, *node_package.EXPRESS, *node_package.CONNECT_REDIS, *NODE_STORES)
    return ["node", shutil.copy(HERE / "express_site.cjs", site)]


@pytest.fixture(scope="module")
def django_command():
    python = tools.venv(*REQUIREMENTS, *DJANGO_DRIVERS)
    return ["env", f"PYTHONPATH={PACKAGE / 'src'}", python, HERE / "django_switch_site.py"]
