"""No request gets another request's response, whatever a fork or a proxy does."""

import asyncio
import ctypes
import os
import signal
import subprocess
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from unittest import mock

import pytest
from support import DEADLINE_S, EU, PATIENT

import sojourn

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
FORK_WITHOUT_HOOKS = ctypes.PyDLL(None).fork


def in_child(action, fork=FORK_WITHOUT_HOOKS):
    """Forks as uWSGI does, and returns the `repr` of the action's result. Call it only under `in_master`."""
    reader, writer = os.pipe()
    child = fork()
    if child == 0:
        try:
            signal.alarm(DEADLINE_S)
            os.write(writer, repr(action()).encode())
        except (Exception, pytest.fail.Exception):  # noqa: BLE001
            traceback.print_exc()
        finally:
            os._exit(0)
    os.close(writer)
    os.waitpid(child, 0)
    with open(reader) as result:
        return result.read() or pytest.fail("the child failed or hung")


def in_master(action):
    """Runs the action in a process without the proxy's threads.

    If a thread has asked for the interpreter lock at a fork without hooks, the child waits forever to hand it over.
    """

    def run():
        sys.setswitchinterval(DEADLINE_S)
        action()

    in_child(run, fork=os.fork)


@pytest.fixture
def client(namespace):
    with sojourn.Client(EU, namespace=namespace, **PATIENT) as client:
        yield client


def local_ports(proxy):
    return [request.client_port for request in proxy.requests]


def test_a_child_shares_no_connection_key_or_request_id(connect, proxy):
    def create_sessions():
        client = connect(proxy.url)
        client.create()
        for _ in range(2):
            in_child(client.create)
        client.create()

    in_master(create_sessions)
    before, *children, after = local_ports(proxy)
    assert len({before, *children}) == 3
    assert after == before
    assert len({request.message["options"]["idempotencyKey"] for request in proxy.requests}) == 4
    assert len({request.headers["Sojourn-Request-Id"] for request in proxy.requests}) == 4


def test_a_child_inherits_no_held_lock(client):
    def check():
        session = client.create()
        tokens = client._scope.tokens
        remembered = tokens._tokens

        def fork_while_locked(*key):
            tokens._tokens = remembered
            in_child(lambda: client.get(session.id))
            return remembered.get(*key)

        tokens._tokens = mock.Mock(get=fork_while_locked)
        client.get(session.id)

    in_master(check)


def test_children_back_off_for_different_times(proxy):
    client = sojourn.Client(proxy.url, **PATIENT)

    def backoff():
        with mock.patch("time.sleep") as sleep:
            client.create()
        return sleep.call_args

    proxy.faults = [(503, b""), None] * 2

    def check():
        assert in_child(backoff) != in_child(backoff)

    in_master(check)


def test_a_child_has_its_own_threads_for_the_previous_engine():
    from sojourn.django._previous import PreviousEngine

    def check():
        engine = PreviousEngine(object, datetime.now(timezone.utc), DEADLINE_S)
        with mock.patch("sojourn.django._previous.close_old_connections"):
            assert engine._run(os.getpid) == os.getpid()
            assert in_child(lambda: engine._run(os.getppid)) == str(os.getpid())

    in_master(check)


def swapped(proxy, *requests):
    """Returns the types of the errors of two requests whose responses the proxy swaps."""
    proxy.faults = ["swap", "swap"]
    with ThreadPoolExecutor() as pool:
        return [type(future.exception()) for future in [pool.submit(request) for request in requests]]


def test_swapped_reads_fail_and_close_their_connections(connect, client, proxy):
    first, second = connect(proxy.url), connect(proxy.url)
    ada, bob = client.create(login="ada"), client.create(login="bob")
    assert swapped(proxy, lambda: first.get(ada.id), lambda: second.get(bob.id)) == [sojourn.InvalidResponseError] * 2
    assert first.get(ada.id).login.principal == "ada"
    assert len(set(local_ports(proxy))) == 3


def test_another_requests_error_neither_logs_out_nor_denies_a_write(connect, client, proxy):
    first, second = connect(proxy.url), connect(proxy.url)
    live, ended = client.create(), client.create()
    client.revoke(ended.id)
    errors = swapped(proxy, lambda: first.update(live.id, {"a": 1}), lambda: second.get(ended.id))
    assert errors == [sojourn.OutcomeUnknownError, sojourn.InvalidResponseError]


def test_older_and_newer_nodes_can_share_a_connection(connect, proxy):
    client = connect(proxy.url)
    proxy.faults = [None, "strip", None]
    for _ in range(3):
        client.create()
    assert len(set(local_ports(proxy))) == 1


def test_a_plaintext_request_never_goes_through_a_forward_proxy(connect, proxy):
    connect(EU, proxy=proxy.url).create()
    assert not proxy.requests


def test_an_async_client_that_is_never_closed_logs_nothing():
    script = "import asyncio, sojourn; client = sojourn.AsyncClient(); [asyncio.run(client.create()) for _ in 'abc']"
    assert subprocess.run([sys.executable, "-c", script], capture_output=True, check=True).stderr == b""


def test_closing_an_async_client_spares_the_requests_in_flight(proxy):
    async def close_during_a_login():
        client = sojourn.AsyncClient(proxy.url, **PATIENT)
        loop = asyncio.get_running_loop()
        proxy.before = lambda _method: asyncio.run_coroutine_threadsafe(client.aclose(), loop).result()
        await client.create(login="ada")

    asyncio.run(close_during_a_login())
