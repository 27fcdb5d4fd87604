"""No resolver, address or node uses up a request's deadline."""

import os
import socket
import threading
from contextlib import ExitStack
from unittest import mock

import pytest
from support import DEADLINE_S, EU

import sojourn

SILENT = "127.0.0.2"
NAMED_EU = EU.replace("127.0.0.1", "localhost")


@pytest.fixture(params=["drops packets", "hangs"])
def silent_address(request, proxy):
    """Has the same port as the proxy, so that one name can lead to both."""
    address = (SILENT, proxy.server_port)
    drops_packets = request.param == "drops packets"
    with ExitStack() as stack:
        stack.enter_context(socket.create_server(address, backlog=0 if drops_packets else 16))
        if drops_packets:
            # The kernel ignores new connections while the accept queue is full.
            stack.enter_context(socket.create_connection(address))
        yield f"{SILENT}:{proxy.server_port}"


@pytest.fixture
def addresses(monkeypatch):
    """The addresses of `localhost`."""
    addresses = [SILENT, "127.0.0.1"]
    resolve = socket.getaddrinfo

    def resolve_to_all(host, *arguments, **options):
        hosts = addresses if host in ("localhost", b"localhost") else [host]
        return [result for each in hosts for result in resolve(each, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve_to_all)
    return addresses


@pytest.mark.usefixtures("addresses", "silent_address")
def test_a_names_second_address_serves(connect, eu, named_proxy):
    session = eu.create()
    writer, reader = (connect(named_proxy, attempt_timeout=0.2, retries=5) for _ in range(2))
    writer.update(session.id, increment={"visits": 1})
    assert reader.get(session.id).counters == {"visits": 1}


@pytest.mark.usefixtures("addresses")
@pytest.mark.parametrize("silent_address", ["hangs"], indirect=True)
def test_a_deadline_below_the_attempt_timeout_reaches_the_second_address(connect, eu, named_proxy, silent_address):
    connect(named_proxy).get(eu.create().id, timeout=2)


@pytest.mark.parametrize("silent_address", ["hangs"], indirect=True)
def test_an_increment_is_resent_only_to_the_same_address(connect, eu, proxy, named_proxy, addresses, silent_address):
    session = eu.create()
    addresses.reverse()
    proxy.before = lambda _method: addresses.reverse()
    proxy.faults = ["drop"]
    connect(named_proxy).update(session.id, increment={"visits": 1})
    assert (len(proxy.requests), eu.get(session.id).counters) == (2, {"visits": 1})


@pytest.mark.parametrize("silent_address", ["hangs"], indirect=True)
def test_a_deadline_below_the_attempt_timeout_reaches_the_second_node(connect, eu, silent_address):
    connect([f"http://{silent_address}", EU]).get(eu.create().id, timeout=2)


@pytest.mark.parametrize("silent_address", ["hangs"], indirect=True)
def test_a_logout_that_waits_for_regions_reaches_the_second_node(connect, silent_address):
    client = connect([f"http://{silent_address}", EU], attempt_timeout=0.2)
    assert client.end_all_sessions("ada", wait="all").pending_regions == []


class Resolver:
    """Hangs on each lookup of `localhost` with the port `hanging_port`, until the test ends."""

    def __init__(self, hanging_port):
        self.hanging_port = hanging_port
        self.hanging = []
        self.released = threading.Event()
        self.resolve = socket.getaddrinfo

    def __call__(self, host, port, family=0, type=0, proto=0, flags=0):
        if (host, port) == ("localhost", self.hanging_port) and not flags & socket.AI_NUMERICHOST:
            self.hanging.append(host)
            assert self.released.wait(DEADLINE_S / 4), "the client waited for the resolver"
        return self.resolve(host, port, family, type, proto, flags)


@pytest.fixture
def resolver(proxy):
    with mock.patch("socket.getaddrinfo", Resolver(proxy.server_port)) as resolver:
        yield resolver
        resolver.released.set()


@pytest.fixture
def named_proxy(proxy):
    return f"http://localhost:{proxy.server_port}"


def test_a_hanging_resolver_leaves_time_for_the_next_name(connect, resolver, named_proxy):
    connect([named_proxy, NAMED_EU], attempt_timeout=0.2).end_all_sessions("ada")
    assert resolver.hanging


def test_requests_share_a_hanging_lookup_and_keep_their_deadlines(connect, resolver, named_proxy):
    client = connect(named_proxy)
    for _ in range(5):
        with pytest.raises(sojourn.UnavailableError):
            client.create(timeout=0.05)
    assert len(resolver.hanging) == 1
    resolver.released.set()
    client.create()


def test_the_last_addresses_serve_while_the_resolver_hangs(connect, proxy, resolver, named_proxy):
    client = connect(named_proxy, attempt_timeout=0.4)
    with mock.patch.object(resolver, "hanging_port", None):
        session = client.create()
    proxy.faults = ["drop"]
    client.get(session.id)
    assert resolver.hanging


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_child_process_does_not_wait_for_its_parents_lookup(resolver, named_proxy):
    with sojourn.Client(named_proxy) as client:
        with pytest.raises(sojourn.UnavailableError):
            client.create(timeout=0.2)
        if (child := os.fork()) == 0:
            try:
                resolver.hanging_port = None
                client.create()
                os._exit(0)
            finally:
                os._exit(1)
    assert os.waitpid(child, 0)[1] == 0


def test_a_process_that_cannot_start_threads_resolves_names(connect):
    with mock.patch.object(threading.Thread, "start", side_effect=RuntimeError):
        connect(NAMED_EU).create()
