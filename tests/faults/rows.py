"""The faults. Entering a row's `fault` injects it, and leaving it is the repair."""

import os
import secrets
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass

from tests.faults import network
from tests.faults.background import repeating
from tests.faults.clients import express_session
from tests.faults.oracle import Ledger, Session
from tests.faults.region import Region
from tests.support.polling import wait_until
from tests.support.processes import run, running
from tests.support.shim import Disk, Shim

DAY_S = 86_400
CERTIFICATE_EXPIRY = "sojourn_certificate_expiry_timestamp_seconds"
FAIL_CLOSED = 'replication.minority = "stop"\n'
# A short log and a fast sweep stand in for months of traffic.
FAST_AGING = """
engine.sweep_interval_ms = 3000
engine.checkpoint_interval_ms = 500
engine.log_disk_bytes_max = "1MiB"
membership.partition_count = 16
"""


@dataclass(frozen=True)
class Row:
    name: str
    title: str
    fault: Callable[[Region], AbstractContextManager[None]]
    # Runs before the load starts.
    prepare: Callable[[Region, Ledger], None] | None = None
    # The valid choices of the node that becomes unready. None means that all stay ready.
    bad_nodes: tuple[str | None, ...] = ("eu-1",)
    has_control: bool = True
    config: str = FAIL_CLOSED


@contextmanager
def killed(region: Region) -> Iterator[None]:
    region.target.send_signal(signal.SIGKILL)
    yield
    region.target.node.start(region.cluster.binaries)


@contextmanager
def frozen(region: Region) -> Iterator[None]:
    region.target.send_signal(signal.SIGSTOP)
    yield
    region.target.send_signal(signal.SIGCONT)


def starved(region: Region) -> AbstractContextManager[None]:
    """Throttles the processes as a CPU quota does."""

    def throttle() -> None:
        with frozen(region):
            time.sleep(0.49)

    return repeating(throttle, pause=0.01)


@contextmanager
def bad_disk(region: Region, state: Disk) -> Iterator[None]:
    region.target.shim.set_disk(state)
    yield
    region.target.shim.set_disk(Disk.HEALTHY)


@contextmanager
def wrong_clocks(region: Region, *offsets: float) -> Iterator[None]:
    for host, offset in zip(region.hosts, offsets, strict=False):
        host.shim.set_clock_offset(offset)
    yield
    for host in region.hosts:
        host.shim.set_clock_offset(0)


@contextmanager
def expired_certificate(region: Region) -> Iterator[None]:
    """The certificate expires while it is in use, because a node would not load one that has expired."""
    node = region.target.node
    file = node.directory / "tls/node.pem"
    valid = file.read_text()
    yesterday = Shim(region.cluster.directory / "openssl.faults")
    yesterday.set_clock_offset(3 - DAY_S)
    copy = ["openssl", "x509", "-copy_extensions", "copy"]
    request = run(*copy, "-x509toreq", "-in", file, "-key", file.with_suffix(".key"))
    sign = [*copy, "-req", "-days", 1, "-CA", "ca.pem", "-CAkey", "ca.key"]
    file.write_text(run(*yesterday.launcher, *sign, stdin=request, cwd=region.cluster.data / "authority"))
    node.process.send_signal(signal.SIGHUP)
    wait_until("the certificate expires", lambda: node.metric(CERTIFICATE_EXPIRY) < time.time(), interval=0.1)
    yield
    file.write_text(valid)
    node.process.send_signal(signal.SIGHUP)


def write_in_the_future(region: Region, _: Ledger) -> None:
    """Only a node that serves alone cannot notice that its clock is wrong."""
    node = region.target.node
    node.stop()
    region.target.shim.set_clock_offset(30 * DAY_S)
    with network.partitioned(region.target, region.others):
        node.restart()
        with ExitStack() as stack:
            # One of five nodes lacks some partitions. Writes to those time out, so each has its own connection.
            clients = [stack.enter_context(node.connect()) for _ in range(50)]
            for index, client in enumerate(clients):
                client.send([("SET", f"future:{index}", 0, "EX", 1_800)])
            assert "OK" in [client.read() for client in clients]
        node.stop()


def stop_target(region: Region, _: Ledger) -> None:
    region.target.node.stop()


@contextmanager
def started_ahead(region: Region, days: int) -> Iterator[None]:
    node = region.target.node
    with wrong_clocks(region, days * DAY_S):
        node.start(region.cluster.binaries)
        yield
    if node.process.poll() is not None:
        node.start(region.cluster.binaries)


def miss_logouts_for_120_days(region: Region, ledger: Ledger) -> None:
    nodes = [host.node for host in region.others]
    keys = [f"sess:{secrets.token_hex(16)}" for _ in range(100)]
    with nodes[0].connect() as client:
        assert set(client.pipeline([("SET", key, express_session(key, 0)) for key in keys])) == {"OK"}
        region.target.node.stop()
        assert set(client.pipeline([("DEL", key) for key in keys])) == {1}
        ledger.sessions += [Session(key, [0], is_logout_sent=True, logged_out_at=0) for key in keys]
        for index in range(240):
            client.text("SET", f"traffic:{index % 30}", os.urandom(20_000).hex(), "EX", 60)
    for node in nodes:
        node.stop()
    for host in region.hosts:
        host.shim.set_clock_offset(120 * DAY_S)
    for node in nodes:
        node.start(region.cluster.binaries)
    for node in nodes:
        node.wait_until_ready()


@contextmanager
def switched_off(region: Region) -> Iterator[None]:
    """Meanwhile, the other nodes' sweeps have time to delete old tombstones."""
    yield
    region.target.node.start(region.cluster.binaries)


@contextmanager
def saturated(region: Region) -> Iterator[None]:
    options = ["-t", "set", "-c", 32, "-P", 4, "-r", 10_000, "-d", 200, "-l", "-q"]
    log = region.cluster.directory / "benchmark.log"
    with ExitStack() as stack:
        benchmarks = [
            stack.enter_context(running("redis-benchmark", "-p", node.redis_port, *options, log=log))
            for node in region.cluster.nodes
        ]
        yield
        # redis-benchmark exits at the first error.
        assert all(benchmark.poll() is None for benchmark in benchmarks), log.read_text()[-500:]


ROWS = [
    Row("kill", "`kill -9`", killed),
    Row("freeze", "Frozen process", frozen),
    Row("starved", "CPU limited to 10 ms in 500 ms", starved),
    Row("delay", "Peer traffic delayed by 350 ms", lambda it: network.delayed(it.target, it.others, 0.35)),
    Row("inbound", "Inbound peer port blocked", lambda it: network.inbound_blocked(it.target, it.others)),
    Row("isolated", "Isolated node", lambda it: network.partitioned(it.target, it.others)),
    Row("link", "One link down", lambda it: network.partitioned(it.target, it.others[:1]), bad_nodes=("eu-1", "eu-2")),
    Row("certificate", "Expired certificate", expired_certificate, has_control=False),
    Row("skew", "Clocks at +300 and −300 ms", lambda it: wrong_clocks(it, 0.3, -0.3), bad_nodes=(None, "eu-1", "eu-2")),
    Row("year_ahead", "Started a year ahead", lambda it: started_ahead(it, 366), stop_target, has_control=False),
    Row(
        "future_writes",
        "Back with future-dated writes",
        lambda it: started_ahead(it, 30),
        write_in_the_future,
        has_control=False,
        config='replication.minority = "serve"\n',
    ),
    Row("full_disk", "Full disk", lambda it: bad_disk(it, Disk.FULL)),
    Row("stalled_disk", "Stalled disk", lambda it: bad_disk(it, Disk.STALLED)),
    Row(
        "absent",
        "Back after 120 days",
        switched_off,
        miss_logouts_for_120_days,
        has_control=False,
        config=FAIL_CLOSED + FAST_AGING,
    ),
    Row("saturated", "All nodes saturated", saturated, bad_nodes=(None,), has_control=False),
]
