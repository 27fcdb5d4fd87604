"""Needs one region of six nodes, and another cluster whose nodes share a certificate for `localhost`."""

import os
import socket
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from types import SimpleNamespace
from unittest import mock
from urllib.request import ProxyHandler, build_opener

import pytest
from conftest import Awaited
from faulty_proxy import FaultyProxy
from support import DEADLINE_S, EU, PATIENT, cli, eventually, frozen

import sojourn
from sojourn import _router
from sojourn._routes import partition

NODES = 6
OPERATIONS_PORTS = os.environ["OPERATIONS_PORTS"].split(",")
SHARED_CERTIFICATE_URL = os.environ["SHARED_CERTIFICATE_URL"]
SHARED_CERTIFICATE_OPTIONS = {
    "ca_file": os.environ["SHARED_CERTIFICATE_CA"],
    "api_key": os.environ["SHARED_CERTIFICATE_API_KEY"],
}


def forwarded():
    """How many requests the nodes have forwarded."""
    total = 0
    for port in OPERATIONS_PORTS:
        with build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{port}/metrics") as page:
            total += sum(float(line.split()[1]) for line in page if line.startswith(b"sojourn_forwarded_requests_"))
    return total


def route_table(client):
    return getattr(client, "client", client)._nodes._router.get()._table


def routes(client):
    return list(route_table(client).routes_by_id.values())


def until(client, condition):
    """Sends requests, which drive the client's background work."""
    eventually(lambda: client.get_keys() and condition())


def until_verified(client, count=NODES):
    until(client, lambda: [bool(route.verified) for route in routes(client)] == [True] * count)


def visit(client, times):
    for _ in range(times):
        session = client.create(login=uuid.uuid4().hex)
        client.update(session.id, increment={"n": 1})
        rotated = client.rotate(session.id)
        assert client.get(rotated.id, touch=True).counters == {"n": 1}
        client.mint_token(rotated.id, "api")
        client.revoke(rotated.id)


def forwarded_during_visits(client):
    before = forwarded()
    visit(client, 20)
    return forwarded() - before


def fetches(proxy):
    return sum(request.method == "/routes" for request in proxy.gets)


def test_nothing_is_forwarded_or_sent_to_the_configured_url(connect, proxy):
    client = connect(proxy.url, load_balanced=True)
    until_verified(client)
    proxy.requests.clear()
    assert forwarded_during_visits(client) == 0
    assert not proxy.requests


def test_an_adopted_id_is_created_at_its_replica(connect):
    client = connect(EU)
    client.set_policy(sojourn.Policy(adopted_ids_allowed=True))
    until_verified(client)
    before = forwarded()
    for _ in range(20):
        client.create(adopted_id=uuid.uuid4().hex)
    assert forwarded() == before


def test_a_write_with_a_pinned_key_goes_to_the_configured_url(connect, proxy):
    client = connect(proxy.url)
    session = client.create(login="ada")
    until_verified(client)
    proxy.requests.clear()
    client.update(session.id, increment={"n": 1}, idempotency_key=b"sojourn-pinned:1")
    client.refresh_token(session.id, "api", idempotency_key=b"sojourn-pinned:" + os.urandom(16))
    assert [request.method for request in proxy.requests] == ["Update", "Refresh"]


def test_routing_can_be_turned_off(connect, eu, proxy, monkeypatch):
    until_verified(eu)
    # The configured node would generate only IDs that it stores itself.
    sessions = [eu.create() for _ in range(2 * _router.RESPONSES_BEFORE_DISCOVERY)]
    by_option = connect(proxy.url, routing=False)
    monkeypatch.setenv("SOJOURN_ROUTING", "off")
    for client in (by_option, connect(proxy.url)):
        before = forwarded()
        for session in sessions:
            client.get(session.id)
        assert forwarded() > before
    assert not fetches(proxy)


def test_no_request_waits_for_an_unreachable_node(connect, proxy):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        proxy.edit_routes = lambda routes: [node.update(url=url) for node in routes["nodes"]]
        # One attempt at the silent address would use up this client's deadline, or reach it with the key.
        client = connect(proxy.url, retries=0)
        until(client, lambda: any(route.check_at for route in routes(client)))
        proxy.requests.clear()
        visit(client, 5)
        assert len(proxy.requests) == 5 * 6
        with silent.accept()[0] as check:
            request = check.recv(65_536)
    assert request.startswith(b"GET /routes/node ")
    assert os.environ["SOJOURN_API_KEY"].encode() not in request


@pytest.fixture
def fronts(proxy):
    """Puts a proxy in front of each node, and has `proxy` advertise these."""
    by_url = {}

    def advertise(routes):
        for node in routes["nodes"]:
            if node["url"] not in by_url:
                by_url[node["url"]] = FaultyProxy(node["url"])
            node["url"] = by_url[node["url"]].url

    proxy.edit_routes = advertise
    yield by_url.values()
    for front in by_url.values():
        front.stop()


def swap_nodes(fronts):
    nodes = [front.node for front in fronts]
    for front, node in zip(fronts, nodes[1:] + nodes[:1], strict=True):
        front.node = node


def test_an_address_that_leads_to_another_node_is_not_used(connect, proxy, fronts):
    established = connect(proxy.url, retries=0)
    until_verified(established)
    swap_nodes(fronts)
    newcomer = connect(proxy.url)
    until(newcomer, lambda: routes(newcomer) and all(route.check_at for route in routes(newcomer)))
    visit(newcomer, 3)
    assert not any(front.requests for front in fronts)

    proxy.requests.clear()
    visit(established, 3)
    assert len(proxy.requests) == 3 * 6
    assert max(len(front.requests) for front in fronts) == 1


def test_a_node_that_lacks_the_api_key_is_skipped(connect, proxy, fronts):
    client = connect(proxy.url, retries=0)
    until_verified(client)
    for front in fronts:
        front.faults = [(401, b'{"code": "unauthenticated", "reason": "API_KEY_INVALID", "message": ""}')] * 9
    visit(client, 3)


def test_a_token_is_checked_at_the_replica_that_revoked_its_session(connect, proxy, fronts):
    client = connect(proxy.url)
    until_verified(client)
    for _ in range(10):
        session = client.create(login="ada")
        token = client.mint_token(session.id, "api").token
        for front in fronts:
            front.requests.clear()
        client.revoke(session.id)
        assert client.introspect_token(token) is None
        (replica,) = (front for front in fronts if front.requests)
        assert [request.method for request in replica.requests] == ["Revoke", "Introspect"]


def test_a_sent_increment_is_resent_only_to_its_replica(connect, proxy, fronts):
    client = connect(proxy.url, load_balanced=True)
    session = client.create()
    until_verified(client)
    client.get(session.id)
    (replica,) = (front for front in fronts if front.requests)
    replica.faults = ["drop"]
    assert client.update(session.id, increment={"n": 1}).counters == {"n": 1}
    proxy.requests.clear()
    replica.faults = ["drop", "drop"]
    with pytest.raises(sojourn.OutcomeUnknownError):
        client.update(session.id, increment={"n": 1})
    assert [other for other in [proxy, *fronts] if other.requests] == [replica]


def test_nodes_may_share_a_certificate_and_be_behind_a_proxy(connect, tunnel):
    for proxy in (None, tunnel.url):
        client = connect(SHARED_CERTIFICATE_URL, **SHARED_CERTIFICATE_OPTIONS, proxy=proxy)
        until_verified(client, 4)
        visit(client, 10)
        assert all(route.verified for route in routes(client))
    assert len({target for target, _ in tunnel.requests}) == 1 + 4


def test_the_async_client_checks_host_names_if_the_application_uses_pyopenssl(monkeypatch):
    monkeypatch.setattr("urllib3.util.ssl_.IS_PYOPENSSL", True)
    mismatched = SHARED_CERTIFICATE_URL.replace("localhost", "127.0.0.1")
    options = {**SHARED_CERTIFICATE_OPTIONS, **PATIENT, "retries": 0}
    with closing(Awaited(sojourn.AsyncClient([SHARED_CERTIFICATE_URL, mismatched], **options))) as client:
        until(client, lambda: routes(client))
        client.aclose()
        monkeypatch.setattr(socket, "getaddrinfo", mock.Mock(side_effect=socket.gaierror))
        with pytest.raises(sojourn.UnavailableError, match="IP address mismatch"):
            client.get_keys()


def test_routes_are_dropped_if_the_url_has_none(connect, proxy, monkeypatch):
    monkeypatch.setattr(_router, "REFRESH_SECONDS", 0)
    client = connect(proxy.url)
    until_verified(client)
    proxy.edit_routes = dict.clear
    until(client, lambda: not routes(client))
    visit(client, 1)


def test_routes_return_without_a_new_epoch(connect, proxy, monkeypatch):
    """After a failover to a region without routes, the original one announces the same epoch."""
    monkeypatch.setattr(_router, "REFRESH_SECONDS", 0)
    client = connect(proxy.url)
    until_verified(client)
    proxy.edit_routes = lambda routes: routes.update(nodes=[], partitions=[])
    until(client, lambda: not routes(client))
    proxy.edit_routes = lambda _routes: None
    until_verified(client)


def router_threads():
    return {thread for thread in threading.enumerate() if thread.name == "sojourn-routes"}


def test_a_process_that_may_fork_starts_no_thread(proxy, monkeypatch):
    eventually(lambda: not router_threads())
    with sojourn.Client(proxy.url, **PATIENT) as client:
        for _ in range(_router.RESPONSES_BEFORE_DISCOVERY - 1):
            client.get_keys()
        monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(worker_id=lambda: 0))
        visit(client, 5)
        assert not router_threads() and not fetches(proxy)
        sys.modules["uwsgi"].worker_id = lambda: 1
        until_verified(client)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_child_process_learns_its_own_routes():
    with sojourn.Client(EU, **PATIENT) as client:
        until_verified(client)
        eventually(lambda: not router_threads())
        if (child := os.fork()) == 0:
            try:
                assert not routes(client)
                until_verified(client)
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        assert forwarded_during_visits(client) == 0


def create_sessions_at_every_node(client):
    """Without its configured node, a client learns that a node is down only from a request that goes there first."""
    first_replicas = [replicas[0].advertised.node_id for replicas in route_table(client).partitions]
    unused = set(first_replicas)
    session_ids = []
    while unused or len(session_ids) < 24:
        session = client.create(consistency="all")
        unused.discard(first_replicas[partition(session.namespace, session.id, len(first_replicas))])
        session_ids.append(session.id)
    return session_ids


class Load:
    """Writes, counts and reads at least 24 sessions, and remembers what was acknowledged."""

    def __init__(self, client):
        self.client = client
        self.rounds = 0
        self.counts = {session_id: [0, 0] for session_id in create_sessions_at_every_node(client)}

    def run(self, stopped):
        while not stopped.is_set():
            for session_id, count in self.counts.items():
                self.write_round(session_id)
                assert self.client.get(session_id).attributes == {"round": self.rounds}
                try:
                    self.client.update(session_id, increment={"n": 1}, consistency="local_quorum", timeout=5)
                    count[0] += 1
                except (sojourn.OutcomeUnknownError, sojourn.ConsistencyNotReachedError):
                    count[1] += 1
            self.rounds += 1

    def write_round(self, session_id):
        write = partial(self.client.update, session_id, {"round": self.rounds}, consistency="local_quorum")
        try:
            write()
        except sojourn.OutcomeUnknownError as error:
            # A node has died after it replicated the write, and before it reported the outcome to its peers.
            assert "another attempt with this idempotency key" in str(error)
            write()

    def check(self):
        for session_id, (acknowledged, unknown) in self.counts.items():
            counted = self.client.get(session_id, consistency="all").counters["n"]
            assert acknowledged <= counted <= acknowledged + unknown


@contextmanager
def under_load():
    """Runs a sync and an async client, and yields a function that waits until both route to so many nodes."""
    with ExitStack() as stack:
        options = {"timeout": DEADLINE_S, "attempt_timeout": 1}
        clients = [sojourn.Client(EU, **options), Awaited(sojourn.AsyncClient(EU, **options))]
        for client in clients:
            until_verified(stack.enter_context(closing(client)))
        loads = [Load(client) for client in clients]
        stopped = threading.Event()
        with ThreadPoolExecutor() as pool:
            running = [pool.submit(load.run, stopped) for load in loads]

            def wait_until_routed(count):
                for load, future in zip(loads, running, strict=True):
                    wait_for_round(load, future, count)

            try:
                yield wait_until_routed
            finally:
                stopped.set()
        for load, future in zip(loads, running, strict=True):
            future.result()
            load.check()
            until_verified(load.client)
            assert forwarded_during_visits(load.client) == 0


def wait_for_round(load, future, count):
    """Waits until the client routes to `count` nodes, and has then completed a round."""
    eventually(lambda: future.done() or sum(bool(route.verified) for route in routes(load.client)) == count)
    rounds = load.rounds
    eventually(lambda: future.done() or load.rounds > rounds + 1)
    assert not future.done(), future.exception()


@pytest.mark.parametrize("name", ["eu-1", "eu-4"], ids=["the configured node", "another node"])
def test_a_killed_node(name):
    with under_load() as wait_until_routed:
        cli("node", "kill", name)
        try:
            wait_until_routed(NODES - 1)
        finally:
            cli("node", "restart", name)
        wait_until_routed(NODES)


def test_a_frozen_node():
    with under_load() as wait_until_routed:
        with frozen("eu-3"):
            wait_until_routed(NODES - 1)
        wait_until_routed(NODES)


def test_a_layout_change_is_noticed_without_the_periodic_refresh(connect, monkeypatch):
    monkeypatch.setattr(_router, "REFRESH_SECONDS", 10 * DEADLINE_S)
    client = connect(EU)
    until_verified(client)
    cli("node", "drain", "eu-6", "--yes")
    try:
        until_verified(client, NODES - 1)
        assert forwarded_during_visits(client) == 0
    finally:
        cli("node", "drain", "eu-6", "--undo", "--yes")
    until_verified(client)
    assert forwarded_during_visits(client) == 0


def test_a_drain_and_its_reversal_under_load():
    with under_load() as wait_until_routed:
        cli("node", "drain", "eu-5", "--yes")
        try:
            wait_until_routed(NODES - 1)
        finally:
            cli("node", "drain", "eu-5", "--undo", "--yes")
        wait_until_routed(NODES)
