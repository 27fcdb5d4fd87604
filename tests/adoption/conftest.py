import pytest

from tests.adoption.api import Api
from tests.support.cluster import Cluster
from tests.support.provider import running_provider


@pytest.fixture(scope="session")
def cluster(binaries, tmp_path_factory):
    directory = tmp_path_factory.mktemp("adoption")
    # With five nodes, two of them must forward each request.
    with running_provider(directory) as provider, Cluster(binaries, directory, eu=5, us=1) as cluster:
        yield cluster.start(f"api.adopted_ids_allowed = true\n{provider}", with_wan=True)


@pytest.fixture
def nodes(cluster):
    return [Api(cluster, node) for node in cluster.nodes]
