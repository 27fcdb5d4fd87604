"""A transaction stays whole when it is large, when a flush or a listing races it, and at a session limit."""

import json
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

import pytest

from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.resp import Error
from tests.support.shim import Shim
from tests.support.wan import Wan

# The timeout leaves a busy machine enough time for the large transaction.
SMALL_LINKS = 'replication.forward_bytes_max = "1MiB"\napi.call_timeout_default_ms = 25000\n'


@pytest.mark.parametrize("cluster", ["three_nodes"], indirect=True)
def test_flush_deletes_all_of_a_concurrent_mset_or_none(cluster, stack):
    flusher, writer = (stack.enter_context(node.connect()) for node in cluster.nodes[:2])
    keys = [f"flushed:{index}" for index in range(20)]
    for _ in range(20):
        writer.send([("MSET", *(part for key in keys for part in (key, 1)))])
        assert (flusher("FLUSHDB"), writer.read()) == ("OK", "OK")
        assert flusher("EXISTS", *keys) in (0, len(keys))
        assert flusher("FLUSHDB") == "OK"


def test_transaction_may_exceed_the_forwarding_limit_of_each_owner(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start(SMALL_LINKS)
    keys = [f"large:{index}" for index in range(20)]
    with cluster.nodes[0].connect() as client:
        assert client("MSET", *(part for key in keys for part in (key, "x" * 400_000))) == "OK"
        assert set(client.pipeline([("STRLEN", key) for key in keys])) == {400_000}


@pytest.mark.parametrize("cluster", ["one_node", "three_nodes", "five_nodes"], indirect=True)
def test_listing_shows_each_renamed_key_once(cluster, stack):
    is_done = Event()
    chains = [f"chain-{index}" for index in range(4)]

    def rename(chain, node):
        with node.connect() as client:
            step = 0
            while not is_done.is_set():
                assert client.pipeline([("SELECT", 7), ("RENAME", f"{chain}:{step}", f"{chain}:{step + 1}")])[1] == "OK"
                step += 1
            return step

    readers = [stack.enter_context(node.connect()) for node in cluster.nodes]
    assert {reader("SELECT", 7) for reader in readers} == {"OK"}
    assert readers[0]("MSET", *(part for chain in chains for part in (f"{chain}:0", 1))) == "OK"
    with ThreadPoolExecutor(len(chains)) as pool:
        steps = pool.map(rename, chains, cluster.nodes * len(chains))
        try:
            for reader in (readers * 30)[:30]:
                assert sorted(name.split(":")[0] for name in reader.text("KEYS", "*")) == chains
                assert reader("DBSIZE") == len(chains)
        finally:
            is_done.set()
    assert min(steps) > 0


@pytest.mark.parametrize("cluster", ["one_node", "five_nodes"], indirect=True)
def test_keys_with_one_deadline_leave_a_listing_together(cluster, stack):
    client = stack.enter_context(cluster.nodes[0].connect())
    client("SELECT", 8)
    keys = [f"expiring:{index}" for index in range(20)]
    for count in [lambda: client("DBSIZE"), lambda: len(client("KEYS", "*"))] * 3:
        deadline = int(time.time() * 1_000) + 200
        client.pipeline([("MULTI",), *(("SET", key, 1, "PXAT", deadline) for key in keys), ("EXEC",)])
        assert set(iter(count, 0)) <= {len(keys)}


@pytest.fixture(scope="module")
def limited(binaries, tmp_path_factory):
    """Connections to five nodes that reject a user's third session."""
    with Cluster(binaries, tmp_path_factory.mktemp("limited"), eu=5) as cluster:
        cluster.start().cli("policy", "set", "redis", "--sessions-max", "2", "--refuse", "--consistency", "all")
        yield [cluster.enter_context(node.connect()) for node in cluster.nodes]


def new_logins(count):
    """Returns the keys and the value for sessions of a new user."""
    keys = [f"sess:{secrets.token_hex(16)}" for _ in range(count)]
    return keys, json.dumps({"passport": {"user": secrets.token_hex(8)}})


def mset(keys, value):
    return ("MSET", *(part for key in keys for part in (key, value)))


def test_session_limit_rejects_all_logins_of_a_transaction_or_none(limited):
    for client in limited * 2:
        keys, value = new_logins(3)
        assert isinstance(client(*mset(keys, value)), Error)
        assert client("EXISTS", *keys) == 0
        # The rejected logins occupy no place.
        assert (client(*mset(keys[1:], value)), client("EXISTS", *keys)) == ("OK", 2)


def test_session_limit_admits_exactly_the_concurrent_logins_that_fit(limited):
    for size in [1, 2] * 15:
        keys, value = new_logins(size * len(limited))
        groups = [keys[index :: len(limited)] for index in range(len(limited))]
        for client, group in zip(limited, groups, strict=True):
            client.send([mset(group, value)])
        replies = [client.read() for client in limited]
        assert replies.count("OK") * size == 2
        assert [limited[0]("EXISTS", *group) for group in groups] == [size * (reply == "OK") for reply in replies]


def test_transaction_may_reuse_the_place_of_a_session_that_it_overwrites(limited):
    for client in limited:
        (first, second, third), value = new_logins(3)
        assert client(*mset([first, second], value)) == "OK"
        assert client("MSET", first, new_logins(0)[1], third, value) == "OK"
        assert client("MGET", second, third) == [value.encode()] * 2


def count_keys(node, *keys):
    """Waits for the node, which stops serving briefly after a jump of its clock."""
    replies = []

    def has_counted():
        with node.connect() as client:
            replies.append(client("EXISTS", *keys))
        return not isinstance(replies[-1], Error)

    wait_until("the node serves", has_counted, ignore=(ConnectionError,))
    return replies[-1]


def test_login_that_conflicts_at_another_owner_evicts_nothing(binaries, stack, tmp_path):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3, us=1))
    cluster.configure(with_wan=True)
    clock = Shim(tmp_path / "clock")
    for node in cluster.nodes:
        node.launcher = clock.launcher
        node.start(binaries)
    for node in cluster.nodes:
        node.wait_until_ready()
    cluster.settle()
    cluster.cli("policy", "set", "redis", "--sessions-max", "1", "--consistency", "all")
    client, remote = (stack.enter_context(cluster.node_in(region).connect()) for region in ("eu", "us"))
    # Locks do not stop another region's write, which arrives between the check of `WATCH` and the commit.
    delay = ("EVAL", "for _ = 1, 4000000 do end", 0)
    survivors = []
    for _ in range(8):
        (first, second, watched), value = new_logins(3)
        assert client.pipeline([("SET", first, value), ("WATCH", watched)]) == ["OK", "OK"]
        assert client.pipeline([("MULTI",), delay, ("SET", second, value)]) == ["OK", "QUEUED", "QUEUED"]
        client.send([("EXEC",)])
        assert remote("SET", watched, "changed") == "OK"
        is_rejected = client.read() != [None, "OK"]
        assert [client("EXISTS", key) for key in (first, second)] == ([1, 0] if is_rejected else [0, 1])
        if is_rejected:
            survivors.append(first)
    assert survivors
    # After a minute, the rejected logins' list entries no longer count as in flight.
    cluster.settle()
    assert client("SET", "minute", 1, "EX", 65) == "OK"
    clock.set_clock_offset(70)
    for node in cluster.nodes:
        assert [count_keys(node, "minute"), count_keys(node, *survivors)] == [0, len(survivors)]


@pytest.mark.parametrize("key_count", [1, 2], ids=["direct", "staged"])
def test_logout_waits_until_the_region_has_its_markers(binaries, stack, tmp_path, key_count):
    """Every node needs the markers that end renamed keys, but only three need a delete."""
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=5))
    cluster.configure()
    links = stack.enter_context(closing(Wan()))
    *others, distant = cluster.nodes
    for node in cluster.nodes:
        with node.config.open("a") as config:
            for peer in others if node is distant else [distant]:
                config.write(f'node.routes.eu.{peer.name} = "127.0.0.1:{links.route(peer.grpc_port)}"\n')
        node.start(binaries)
    for node in cluster.nodes:
        node.wait_until_ready()
    client = stack.enter_context(others[0].connect())
    for _ in range(12):
        keys, value = new_logins(key_count)
        cluster.settle()
        client.text(*mset(keys, value))
        evictions = others[0].metric("sojourn_in_sync_evictions_total")
        cluster.settle()
        records = distant.metric("sojourn_records ")
        assert client("DEL", *keys) == key_count
        with links.partitioned():
            was_evicted = others[0].metric("sojourn_in_sync_evictions_total") > evictions
            assert was_evicted or distant.metric("sojourn_records ") >= records + key_count


def test_script_that_continues_as_a_transaction_is_one_request(binaries, stack, tmp_path):
    # A shared node would also count the reads with which it checks the expired keys of other tests.
    (node,) = stack.enter_context(Cluster(binaries, tmp_path, eu=1)).start().nodes
    # Only a transaction can delete, and the node learns that this TTL deletes by running the script.
    script = "return redis.call('PEXPIRE', KEYS[1], ARGV[1])"
    with node.connect() as client:
        assert client("SET", "counted", "value") == "OK"
        before = node.metric("sojourn_call_duration_seconds_count")
        assert client("EVAL", script, 1, "counted", 0) == 1
        assert client("PING") == "PONG"
    assert node.metric("sojourn_call_duration_seconds_count") == before + 1
