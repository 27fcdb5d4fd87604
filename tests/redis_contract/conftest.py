"""The topologies on which the Redis contract in docs/guides/redis.md is tested."""

import pytest

from tests.support.cluster import Cluster
from tests.support.redis_server import running_redis

CONFIG = """
# No Redis reply may depend on this limit. It is low so that a slow machine's flood exceeds it too.
api.lookups_per_second_max = 20
[[redis.prefix]]
starts_with = "never:"
after_delete = "never"
listed = true

[[redis.prefix]]
starts_with = "seen:"
after_delete = "if_seen_absent"
listed = true

[[redis.prefix]]
starts_with = "json:"
json = true
listed = true

[[redis.prefix]]
starts_with = ""
listed = true
"""
TOPOLOGIES = {
    "one_node": {"eu": 1},
    "three_nodes": {"eu": 3},
    "five_nodes": {"eu": 5},
    "two_regions": {"eu": 2, "us": 1},
}


@pytest.fixture(scope="module")
def cluster(request, binaries, tmp_path_factory):
    with Cluster(binaries, tmp_path_factory.mktemp(request.param), **TOPOLOGIES[request.param]) as cluster:
        yield cluster.start(CONFIG, with_wan=True)


@pytest.fixture
def control_port():
    with running_redis() as server:
        yield server.port
