import asyncio
import os
import subprocess
import sys
import uuid
from contextlib import ExitStack
from pathlib import Path

import pytest
from browsing import Browser
from faulty_proxy import FaultyProxy
from support import EU, PATIENT, US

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


@pytest.fixture(scope="module")
def sites():
    command = [sys.executable, Path(__file__).with_name("django_site.py")]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with ExitStack() as stack:
        processes = {
            region: stack.enter_context(subprocess.Popen(command, env={**os.environ, "SOJOURN_URL": url}, **pipes))
            for region, url in (("eu", EU), ("us", US))
        }
        yield {region: int(process.stdout.readline()) for region, process in processes.items()}


@pytest.fixture
def browser(sites):
    return Browser(sites)


@pytest.fixture
def nodes():
    with sojourn.Client(EU, namespace="shop", **PATIENT) as eu, sojourn.Client(US, namespace="shop", **PATIENT) as us:
        yield {"eu": eu, "us": us}
