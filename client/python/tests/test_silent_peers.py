"""No address or node uses up a request's deadline."""

import socket
from contextlib import ExitStack

import pytest
from support import EU

SILENT = "127.0.0.2"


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


def test_a_names_second_address_serves(connect, eu, proxy, silent_address, monkeypatch):
    resolve = socket.getaddrinfo

    def resolve_to_both(host, *arguments, **options):
        results = resolve(host, *arguments, **options)
        is_name = host in ("localhost", b"localhost")
        return resolve(SILENT, *arguments, **options) + results if is_name else results

    monkeypatch.setattr(socket, "getaddrinfo", resolve_to_both)
    connect(f"http://localhost:{proxy.server_port}", attempt_timeout=0.2, retries=5).get(eu.create().id)


@pytest.mark.parametrize("silent_address", ["hangs"], indirect=True)
def test_a_deadline_below_the_attempt_timeout_reaches_the_second_node(connect, eu, silent_address):
    connect([f"http://{silent_address}", EU]).get(eu.create().id, timeout=2)


@pytest.mark.parametrize("silent_address", ["hangs"], indirect=True)
def test_a_logout_that_waits_for_regions_reaches_the_second_node(connect, silent_address):
    client = connect([f"http://{silent_address}", EU], attempt_timeout=0.2)
    assert client.end_all_sessions("ada", wait="all").pending_regions == []
