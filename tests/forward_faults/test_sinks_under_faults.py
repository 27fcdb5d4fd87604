"""Kafka, PostgreSQL and a webhook receive every logout, or a gap, while everything around them fails."""

import base64
import json
import os
import re
from collections import Counter
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

import pytest

from tests.faults.background import repeating
from tests.forward_faults.deliveries import Deliveries
from tests.forward_faults.workload import REQUEST_ERRORS, Workload
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.databases import Database, Postgres
from tests.support.forwarder import Forwarder
from tests.support.kafka import Kafka
from tests.support.polling import wait_until
from tests.support.protos import SESSIONS
from tests.support.provider import running_provider
from tests.support.session_table import wait_for_equal_view
from tests.support.webhook import Webhook

pytestmark = pytest.mark.scenario

TOPIC = "sessions"
LOG_BYTES = 4 << 20
FILLER_BYTES = 100_000
TIMEOUT_S = 180
KINDS = {"Revoke", "EndSession", "global", "OIDC", "limit", "DEL", "namespace", "policy", "FLUSHDB"}
# A listed prefix stores its key names, which must not reach a destination.
CONFIG = f"""
membership.partition_count = 16
engine.log_disk_bytes_max = {LOG_BYTES}
engine.log_memory_bytes_max = {LOG_BYTES // 4}
engine.clock_offset_max_ms = 100
api.feed_cursor_interval_ms = 1000
redis.namespace = "{NAMESPACE}"
redis.prefix = [{{ starts_with = "sess:", principal = "user", listed = true }}]
"""


class Deployment:
    """Three nodes in `eu` and one in `us`, with a forwarder for each destination. Two more nodes can join `eu`."""

    def __init__(self, cluster, seed):
        directory = cluster.directory
        enter = cluster.enter_context
        self.cluster = cluster
        self.kafka = enter(Kafka(directory / "kafka")).start()
        self.kafka.create_topic(TOPIC)
        self.database = Database(enter(Postgres()).start(), "postgres")
        self.webhook = enter(Webhook(directory / "webhook")).start()

        cluster.configure(CONFIG + enter(running_provider(directory)), with_wan=True)
        self.eu = cluster.node_in("eu")
        self.us = cluster.node_in("us")
        self.spare_nodes = cluster.nodes[3:5]
        initial_nodes = [node for node in cluster.nodes if node not in self.spare_nodes]
        cluster.nodes.clear()
        # A founder would wait for the spare nodes.
        bootstrap = "node.bootstrap = true\nnode.bootstrap_wait_ms = 0"
        self.eu.config.write_text(self.eu.config.read_text().replace(f'node.founder = "{self.eu.name}"', bootstrap))
        self.add_nodes(*initial_nodes)
        cluster.settle(TIMEOUT_S)

        self.workload = Workload(cluster, urlsplit(os.environ["PROVIDER_URL"]).port, seed)
        self.workload.set_policy(self.eu)
        destinations = {
            "webhook": self.webhook.destination(),
            "PostgreSQL": ["--to", self.database.url()],
            "Kafka": self.kafka.destination(TOPIC),
        }
        self.forwarders = [
            enter(Forwarder(cluster, directory / f"to-{name}", *options, "--values", "--region=eu")).start()
            for name, options in destinations.items()
        ]
        self.readers = {
            "webhook": lambda: Deliveries.from_events(self.webhook.events),
            "PostgreSQL": lambda: Deliveries.from_database(self.database),
            "Kafka": lambda: Deliveries.from_events(self.kafka.events(TOPIC)),
        }
        # The logouts that a gap may excuse, with their partitions.
        self.overrun = {}

    def add_nodes(self, *nodes):
        for node in nodes:
            node.start(self.cluster.binaries)
        for node in nodes:
            node.wait_until_ready()
        self.cluster.nodes += nodes

        def is_rebalanced():
            layout = json.loads(self.cluster.cli("layout", "--json"))
            replicas = {name for partition in layout["partitions"] for name in partition}
            return not layout["next_version"] and len(replicas) == len(self.cluster.nodes)

        wait_until("every node has its partitions", is_rebalanced, timeout=TIMEOUT_S, interval=0.5)

    def under_load(self):
        return repeating(self.workload.run_round, pause=0.1)

    def wait_for_load(self):
        """Returns after a complete round that started after this call."""
        target = self.workload.rounds + 2
        wait_until("the workload has advanced", lambda: self.workload.rounds >= target, timeout=TIMEOUT_S)

    @contextmanager
    def forwarders_killed(self):
        for forwarder in self.forwarders:
            forwarder.kill()
        yield
        for forwarder in self.forwarders:
            forwarder.start()

    def overrun_logs(self):
        def fill():
            value = {"data": base64.b64encode(self.workload.rng.randbytes(FILLER_BYTES)).decode()}
            changes = {"setAttributes": {"filler": value}}
            return self.workload.write(self.eu, f"{SESSIONS}/Create", namespace="filler", changes=changes)

        # Each of five nodes gets about three fifths of these writes.
        for _ in range(5 * LOG_BYTES // FILLER_BYTES):
            wait_until("a write has succeeded", fill, ignore=REQUEST_ERRORS)
        self.cluster.settle(TIMEOUT_S)
        # A log exceeds its limit until the next checkpoint, and the feed needs only one replica that has the entries.
        nodes = self.cluster.nodes
        wait_until("all logs are truncated", lambda: all(it.metric("sojourn_log_bytes") <= LOG_BYTES for it in nodes))

    def wait_for_logouts(self, sink):
        logouts = self.workload.logouts

        def check():
            received = self.readers[sink]()
            if received.gap_partitions and not self.overrun:
                pytest.fail(f"{sink} has gaps without an overrun, in the partitions {received.gap_partitions}")
            absent = [logout for logout in logouts if not received.has(logout)]
            assert [it for it in absent if self.overrun.get(it) not in received.gap_partitions] == []
            assert bool(received.gap_partitions) == bool(self.overrun)
            gaps = f"{len(absent)} covered by gaps in {len(received.gap_partitions)} partitions"
            print(f"  {sink}: {len(logouts) - len(absent)} of {len(logouts)} logouts delivered, {gaps}")
            return True

        wait_until(f"{sink} has every logout", check, timeout=TIMEOUT_S, interval=0.5, ignore=(AssertionError,))

    def verify(self):
        print()
        self.cluster.settle(TIMEOUT_S)
        # This comes first, because reading an ended session writes its tombstone.
        for sink in self.readers:
            self.wait_for_logouts(sink)
        for node in (self.eu, self.us):
            live = wait_for_equal_view(self.database, self.workload.client(node), NAMESPACE, self.workload.session_ids)
        assert live > 0
        print(f"  the live view equals Get in both regions: {live} of {len(self.workload.session_ids)} sessions")

    def plant_markers(self, user):
        """Gives the user live and ended rows that have values."""
        for session in self.workload.login_twice(self.eu, user, note=f"{user}-value"):
            self.wait_for_row(f"key = '{session.key}' AND content IS NOT NULL")
        with self.eu.connect() as redis:
            redis.text("DEL", session.id)
        self.wait_for_row(f"key = '{session.key}' AND revoked")
        assert f"{user}-value" in self.decoded_dump()

    def wait_for_row(self, condition):
        wait_until(condition, lambda: self.database.count(f"sojourn.sessions WHERE {condition}"), interval=0.2)

    def decoded_dump(self):
        return with_decoded_base64(self.database.dump())

    def wait_for_erasure(self, user):
        wait_until(f"the dump lacks {user}", lambda: user not in self.decoded_dump(), interval=0.5)


def with_decoded_base64(text):
    parts = [text]
    for encoded in re.findall(r'"([A-Za-z0-9+/]{8,}=*)"', text):
        with suppress(ValueError):
            parts.append(base64.b64decode(encoded).decode("latin-1"))
    return "\n".join(parts)


@pytest.fixture(scope="module")
def deployment(binaries, directory, pytestconfig):
    with Cluster(binaries, directory, eu=5, us=1) as cluster:
        yield Deployment(cluster, pytestconfig.option.seed)


def test_killed_nodes(deployment):
    with deployment.under_load():
        for node in deployment.cluster.nodes[:3]:
            deployment.wait_for_load()
            node.kill()
            deployment.wait_for_load()
            node.restart()
    deployment.verify()


def test_killed_forwarders(deployment):
    with deployment.under_load():
        for _ in range(3):
            deployment.wait_for_load()
            with deployment.forwarders_killed():
                deployment.wait_for_load()
    deployment.verify()


def test_killed_destinations(deployment):
    servers = [deployment.webhook, deployment.database.server, deployment.kafka]
    with deployment.under_load():
        deployment.wait_for_load()
        for server in servers:
            server.kill()
        for forwarder in deployment.forwarders:
            forwarder.wait_for_metric("failures_total", 1)
        deployment.wait_for_load()
    for server in servers:
        server.start()
    deployment.verify()


def test_partitioned_regions(deployment):
    workload = deployment.workload
    deployment.plant_markers("partition-marker")
    with deployment.cluster.wan.partitioned():
        with deployment.under_load():
            deployment.wait_for_load()
        workload.erase(deployment.us, "partition-marker")
        # This login is later than the erasure, but concurrent with it.
        concurrent = workload.login(deployment.eu, "partition-marker")
        deployment.wait_for_row(f"key = '{concurrent.key}' AND content IS NOT NULL")
        # These rows arrive after their erasure.
        late = workload.login_twice(deployment.us, "late-marker")
        with deployment.us.connect() as redis:
            redis.text("DEL", late[1].id)
        workload.erase(deployment.eu, "late-marker")
        workload.record("erasure", concurrent, *late)
    deployment.verify()
    deployment.wait_for_erasure("partition-marker")
    deployment.wait_for_erasure("late-marker")


def test_added_nodes(deployment):
    fourth, fifth = deployment.spare_nodes
    with deployment.under_load():
        deployment.add_nodes(fourth)
        # The fifth node's log lacks the writes from which the forwarders resume.
        with deployment.forwarders_killed():
            deployment.wait_for_load()
            deployment.add_nodes(fifth)
        deployment.wait_for_load()
    deployment.verify()


@pytest.mark.parametrize("logout", [Workload.log_out_namespace, Workload.tighten_policy, Workload.flush])
def test_namespace_wide_logout_during_faults(deployment, logout):
    with deployment.cluster.wan.partitioned(), deployment.forwarders_killed():
        logout(deployment.workload, deployment.eu)
        deployment.cluster.nodes[1].restart()
    deployment.cluster.settle(TIMEOUT_S)
    deployment.workload.run_round()
    deployment.verify()


def test_overrun_log(deployment):
    workload = deployment.workload
    deployment.plant_markers("gap-marker")
    first = len(workload.logouts)
    with deployment.forwarders_killed():
        with deployment.under_load():
            deployment.wait_for_load()
        workload.erase(deployment.eu, "gap-marker")
        for logout in workload.logouts[first:]:
            explained = workload.call(
                deployment.eu, "sojourn.feed.v1.ExplainService/Explain", sessionId=logout.session.id
            )
            deployment.overrun[logout] = explained["partition"]
        deployment.overrun_logs()
    for forwarder in deployment.forwarders:
        forwarder.wait_for_metric("gaps_total", 1)
    # No gap excuses these logouts.
    workload.run_round()
    deployment.verify()
    deployment.wait_for_erasure("gap-marker")


def test_every_kind_of_logout_took_place(deployment):
    counts = Counter(logout.kind for logout in deployment.workload.logouts)
    print(f"\n  acknowledged logouts: {dict(counts)}")
    assert set(counts) >= KINDS


def test_no_destination_has_a_session_id(deployment):
    secrets = {session_id.split(":")[-1] for session_id in deployment.workload.session_ids}
    texts = {
        "webhook": json.dumps(deployment.webhook.events),
        "PostgreSQL": deployment.database.dump(),
        "Kafka": "\n".join(f"{it.headers} {it.key} {it.value}" for it in deployment.kafka.records(TOPIC)),
    }
    for (sink, text), forwarder in zip(texts.items(), deployment.forwarders, strict=True):
        decoded = with_decoded_base64(text) + forwarder.log.read_text()
        assert '{"user": "' in decoded, f"the search cannot read the Redis values in {sink}"
        assert [secret for secret in secrets if secret in decoded] == [], sink
    print(f"\n  none of {len(secrets)} session IDs is in a destination or a forwarder's log")
