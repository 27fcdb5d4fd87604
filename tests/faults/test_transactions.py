"""Logouts and multi-key commands that are in flight when a node fails."""

import secrets
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import cycle

import pytest

from tests.faults.background import repeating
from tests.faults.clients import RECOVERY_S
from tests.faults.region import Region
from tests.faults.rows import ROWS
from tests.redis_contract.workloads import RELEASE
from tests.support.node import Node
from tests.support.polling import wait_until
from tests.support.resp import Client, Reply

FAULTS = {row.name: row.fault for row in ROWS}
LOGOUTS = [("DEL",), ("GETDEL",), ("EXPIRE", "0"), ("PEXPIREAT", "1")]
KEYS = [f"sess:{secrets.token_hex(16)}" for _ in range(40)]


@contextmanager
def load(region: Region, step: Callable[[Node, Client], None]) -> Iterator[Callable[[], None]]:
    """Repeats `step` on three connections per node. The result waits until the last node has made more progress."""
    counts: Counter[Node] = Counter()

    def run_steps(node: Node) -> None:
        with suppress(OSError), node.connect() as client:
            for _ in range(10):
                step(node, client)
                counts[node] += 1

    def wait_for_progress() -> None:
        goal = counts[region.nodes[-1]] + 100
        wait_until("the load continues", lambda: counts[region.nodes[-1]] >= goal)

    with repeating(*(partial(run_steps, node) for node in region.nodes * 3), pause=0.01):
        wait_for_progress()
        yield wait_for_progress


@pytest.mark.parametrize("fault", ["kill", "freeze", "isolated"])
def test_logout_outlasts_the_owner(region: Region, fault: str) -> None:
    with ExitStack() as stack, ThreadPoolExecutor(len(KEYS)) as pool:
        reader, *clients = (stack.enter_context(region.nodes[-1].connect()) for _ in range(len(KEYS) + 1))
        assert set(reader.pipeline([("SET", key, "ada") for key in KEYS])) == {"OK"}
        with FAULTS[fault](region):
            commands = [(name, key, *options) for key, (name, *options) in zip(KEYS, cycle(LOGOUTS))]
            replies = set(pool.map(lambda client, command: client(*command), clients, commands))
            assert (replies, reader("EXISTS", *KEYS)) == ({1, b"ada"}, 0)


def test_unacknowledged_release_does_not_end_the_next_lock(region: Region) -> None:
    locks = [f"lock:{index}" for index in range(40)]
    with ExitStack() as stack:
        holders = [stack.enter_context(region.target.node.connect()) for _ in locks]
        client = stack.enter_context(region.nodes[-1].connect())
        assert set(client.pipeline([("SET", lock, "first", "PX", 1_500) for lock in locks])) == {"OK"}
        with FAULTS["isolated"](region):
            for holder, lock in zip(holders, locks, strict=True):
                holder.send([("EVAL", RELEASE, 1, lock, "first")])
            wait_until("the locks expire", lambda: client("EXISTS", *locks) == 0)
            assert set(client.pipeline([("SET", lock, "second", "NX") for lock in locks])) == {"OK"}
        region.cluster.settle()
        assert set(client("MGET", *locks)) == {b"second"}


def test_rename_leaves_exactly_one_key(region: Region) -> None:
    interrupted: list[tuple[Node, str, str]] = []

    def rename(node: Node, client: Client) -> None:
        names = (secrets.token_hex(8), secrets.token_hex(8))
        if client("HSET", names[0], "user", "ada") == 1:
            reply: Reply = None
            with suppress(OSError):
                reply = client("RENAME", *names)
            if reply != "OK":
                interrupted.append((node, *names))

    with load(region, rename) as wait_for_progress:
        for _ in range(8):
            with FAULTS["kill"](region):
                wait_for_progress()
            region.target.node.wait_until_ready()
            wait_for_progress()
    region.cluster.settle()
    with region.nodes[-1].connect() as client:
        outcomes = Counter((node is region.target.node, client("EXISTS", *names)) for node, *names in interrupted)
    print(f"(at the killed node, remaining keys): {dict(outcomes)}")
    assert {count for _, count in outcomes} == {1}


def test_contended_transactions_stay_whole(region: Region) -> None:
    counters = [f"counter:{index}" for index in range(12)]

    def increment(_: Node, client: Client) -> None:
        client.pipeline([("MULTI",), *(("INCR", counter) for counter in counters), ("EXEC",)])

    with load(region, increment) as wait_for_progress:
        for fault in ("kill", "freeze") * 2:
            with FAULTS[fault](region):
                wait_for_progress()
            region.target.node.wait_until_ready()
            wait_for_progress()
    region.cluster.settle()
    with region.nodes[-1].connect() as client:
        assert len({int(value) for value in client("MGET", *counters)}) == 1


@pytest.mark.parametrize("fault", ["kill", "freeze", "delay", "isolated", "link"])
def test_locks_of_a_bad_node_block_nobody(region: Region, fault: str) -> None:
    durations: list[float] = []

    def read(node: Node, client: Client) -> None:
        started_at = time.monotonic()
        reply = client("EXISTS", *KEYS)
        # Either end of a link may be evicted.
        if node in region.nodes[2:]:
            assert reply == 0
            durations.append(time.monotonic() - started_at)

    with load(region, read) as wait_for_progress:
        with FAULTS[fault](region):
            wait_for_progress()
        region.cluster.settle()
        wait_for_progress()
    print(f"longest stall: {max(durations):.1f} s")
    assert max(durations) < RECOVERY_S
