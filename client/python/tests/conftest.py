import asyncio
import uuid

import pytest
from browsing import Browser, running_sites
from faulty_proxy import FaultyProxy
from support import EU, PATIENT, US
from tunnel import Tunnel

import sojourn


class Awaited:
    """Runs the methods of an async client to completion, so that both clients share their tests."""

    def __init__(self, client):
        self.client = client
        self.loop = asyncio.new_event_loop()

    def __getattr__(self, name):
        method = getattr(self.client, name)
        return lambda *arguments, **options: self.loop.run_until_complete(method(*arguments, **options))

    def close(self):
        self.aclose()
        self.loop.close()


@pytest.fixture
def namespace():
    return uuid.uuid4().hex


@pytest.fixture(params=["sync", "async"])
def connect(request, namespace):
    clients = []

    def connect(url, **options):
        options = {"namespace": namespace, **PATIENT, **options}
        is_sync = request.param == "sync"
        clients.append(sojourn.Client(url, **options) if is_sync else Awaited(sojourn.AsyncClient(url, **options)))
        return clients[-1]

    yield connect
    for client in clients:
        client.close()


@pytest.fixture
def eu(connect):
    return connect(EU)


@pytest.fixture
def us(connect):
    return connect(US)


@pytest.fixture
def proxy():
    proxy = FaultyProxy(EU)
    yield proxy
    proxy.stop()


@pytest.fixture
def tunnel():
    tunnel = Tunnel()
    yield tunnel
    tunnel.stop()


@pytest.fixture(scope="module")
def sites():
    with running_sites(eu={"SOJOURN_URL": EU}, us={"SOJOURN_URL": US}) as ports:
        yield ports


@pytest.fixture(scope="session")
def database(tmp_path_factory):
    # Importing Django here keeps it out of the tests of the plain clients.
    from django.core.management import call_command
    from django.db import connection

    connection.settings_dict["NAME"] = tmp_path_factory.mktemp("database") / "sessions.sqlite3"
    call_command("migrate", "sessions", verbosity=0)


@pytest.fixture
def browser(sites):
    return Browser(sites)


@pytest.fixture
def nodes():
    with sojourn.Client(EU, namespace="shop", **PATIENT) as eu, sojourn.Client(US, namespace="shop", **PATIENT) as us:
        yield {"eu": eu, "us": us}
