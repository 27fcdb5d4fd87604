"""Grows a region from 3 to 9 nodes and shrinks it again under load, also while one node is isolated from its peers."""

import json
import random
import secrets
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, nullcontext

import pytest

from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.wan import Wan
from tests.support.web import call_api

TIMEOUT_S = 600
VISITORS = 6
WRONG_READS = ("SESSION_NOT_FOUND", "SESSION_REVOKED", "SESSION_ROTATED")


class Site:
    """Sends each request to a random node, including an isolated one. Other failures than wrong results are allowed."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.is_stopped = threading.Event()
        self.live = {}
        self.logged_out = []
        self.wrong = []
        self.outcomes = Counter()

    def call(self, service, method, **fields):
        node = random.choice(self.cluster.nodes)
        try:
            response = call_api(
                node.api_port, self.cluster.api_key, f"{service}/{method}", {"namespace": NAMESPACE, **fields}, None
            )
        except OSError:
            return {"reason": "disconnected"}
        body = json.loads(response.body)
        if response.status == 200:
            # A logout's response repeats its own reason.
            body.pop("reason", None)
        self.outcomes[body.get("reason", "ok")] += 1
        return body

    def session(self, method, **fields):
        return self.call("sojourn.session.v1.SessionService", method, **fields)

    def check_live(self, session_id):
        reason = self.session("Get", sessionId=session_id).get("reason")
        if reason in WRONG_READS:
            self.wrong.append(reason)

    def visit_until_stopped(self):
        own = []
        while not self.is_stopped.is_set():
            user = secrets.token_hex(8)
            created = self.session("Create", changes={"setAuth": {"principal": user}})
            if "reason" in created:
                continue
            own.append(created["sessionId"])
            self.live[own[-1]] = user
            # The next request arrives before replication would have delivered the session.
            self.check_live(own[-1])
            self.check_live(random.choice(own))
            if random.random() < 0.3:
                leaving = own.pop(random.randrange(len(own)))
                del self.live[leaving]
                if "reason" not in self.session("Revoke", sessionId=leaving, reason="logout"):
                    self.logged_out.append(leaving)

    def wait_for_requests(self):
        goal = self.outcomes["ok"] + 500
        wait_until("the site has served more requests", lambda: self.outcomes["ok"] > goal, timeout=TIMEOUT_S)


def route_through(wan, cluster, isolated):
    """Makes the node's links to its peers, but not to clients, pass through `wan`."""
    ports = {node: wan.route(node.grpc_port) for node in cluster.nodes}
    for node in cluster.nodes:
        peers = [peer for peer in cluster.nodes if peer is not node and isolated in (node, peer)]
        routes = "".join(f'node.routes.eu.{peer.name} = "127.0.0.1:{ports[peer]}"\n' for peer in peers)
        node.config.write_text(routes + node.config.read_text())


def is_rebalancing(cluster):
    status = json.loads(run(*cluster.command, "status", "--json", status=None))
    return any(view.get("next_layout_version") for view in status["nodes"])


@pytest.mark.parametrize("is_isolated", [False, True], ids=["connected", "one_node_isolated"])
def test_growing_and_shrinking_loses_no_session_and_undoes_no_logout(binaries, tmp_path, is_isolated):
    with Cluster(binaries, tmp_path, eu=9) as cluster, closing(Wan(0)) as wan, ExitStack() as stack:
        cluster.configure("replication.release_after_ms = 2000\n")
        first, added = cluster.nodes[:3], cluster.nodes[3:]
        # A new cluster waits for all of its seeds.
        later_seeds = "".join(f", '127.0.0.1:{node.grpc_port}'" for node in added)
        for node in cluster.nodes:
            node.config.write_text(node.config.read_text().replace(later_seeds, ""))
        route_through(wan, cluster, first[1])
        isolation = wan.partitioned if is_isolated else nullcontext
        cluster.nodes = list(first)
        for node in first:
            node.start(binaries)
        cluster.settle()
        site = Site(cluster)
        pool = stack.enter_context(ThreadPoolExecutor(VISITORS + 1))
        stack.callback(site.is_stopped.set)
        visitors = [pool.submit(site.visit_until_stopped) for _ in range(VISITORS)]
        site.wait_for_requests()

        with isolation():
            for node in added:
                node.start(binaries)
                node.wait_until_ready()
                cluster.nodes = [*cluster.nodes, node]
                site.wait_for_requests()
        cluster.settle(TIMEOUT_S)

        for node in reversed(added):
            removal = pool.submit(cluster.cli, "node", "remove", node.name, "--yes")
            # A removal waits for the isolated node, which takes over some of the partitions.
            wait_until("the node is draining", lambda removal=removal: removal.done() or is_rebalancing(cluster))
            with isolation():
                site.wait_for_requests()
            removal.result()
            cluster.nodes = cluster.nodes[:-1]
            cluster.settle(TIMEOUT_S)

        site.is_stopped.set()
        for visitor in visitors:
            visitor.result()
        print(f"{len(site.live)} sessions, {len(site.logged_out)} logouts, responses: {dict(site.outcomes)}")
        assert site.logged_out and not site.wrong
        cluster.settle(TIMEOUT_S)
        assert all(site.session("Get", sessionId=it).get("reason") == "SESSION_REVOKED" for it in site.logged_out)
        for session_id, user in site.live.items():
            assert site.session("Get", sessionId=session_id)["session"]["auth"]["principal"] == user
        for user in list(site.live.values())[::20]:
            listed = site.call("sojourn.directory.v1.DirectoryService", "ListSessions", principal=user)
            assert len(listed["sessions"]) == 1
