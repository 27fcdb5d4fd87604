"""One node for the tests that need only a separate namespace."""

import uuid

import pytest

from tests.forward.application import FAST_FEED, Application
from tests.support.cluster import Cluster
from tests.support.provider import running_provider
from tests.support.webhook import Webhook


@pytest.fixture(scope="session")
def shared_cluster(binaries, tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    with running_provider(directory) as config, Cluster(binaries, directory, eu=1) as cluster:
        yield cluster.start(FAST_FEED + config)


@pytest.fixture
def app(shared_cluster, tmp_path, stack):
    return Application(shared_cluster, tmp_path, stack, uuid.uuid4().hex)


@pytest.fixture
def webhook(tmp_path):
    with Webhook(tmp_path / "webhook", tls=True) as receiver:
        yield receiver.start()
