"""Drops and delays packets between servers, on the loopback interface of a private network namespace.

Each host's processes run in their own Unix group. The group identifies the host that opened a connection, and the port
identifies the host that accepted it. Clients are in none of these groups, so they always reach every host.
"""

import ctypes
import fcntl
import os
import select
import struct
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.faults.background import repeating
from tests.faults.region import Host
from tests.support.processes import run
from tests.support.sandbox import CLONE_NEWNET

TUNSETIFF = 0x4004_54CA
IFF_TUN_NO_PI = 0x1001
MTU = 16_000
# Packets with mark 1 use routing table 1, although their destination is local.
ROUTING = f"""
link set lo up mtu {MTU}
rule add preference 2 table local
rule delete preference 0
rule add preference 1 fwmark 1 table 1
"""
# Packets are dropped on input, because a drop on output is reported to the sender.
CHAINS = """
add table ip faults
add chain ip faults identify { type filter hook output priority -160; }
add chain ip faults delayed { type route hook output priority -150; }
add chain ip faults dropped { type filter hook input priority 0; }
"""


@contextmanager
def private_network(hosts: Sequence[Host]) -> Iterator[None]:
    """Moves this thread, and the threads and processes that it starts, to a network that has only loopback."""
    libc = ctypes.CDLL(None)
    with open("/proc/thread-self/ns/net") as original:
        if libc.unshare(CLONE_NEWNET) != 0:
            pytest.skip("network namespaces need root")
        try:
            run("ip", "-batch", "-", stdin=ROUTING)
            run("nft", CHAINS)
            for host in hosts:
                run(
                    "nft",
                    f"add rule ip faults identify ct direction original skgid {host.group} ct mark set {host.group}",
                )
            yield
        finally:
            assert libc.setns(original.fileno(), CLONE_NEWNET) == 0


def _match(dialer: Host, port_field: str, listener: Host) -> str:
    return f"ct mark {dialer.group} tcp {port_field} {{ {', '.join(map(str, listener.peer_ports))} }}"


def _packets(sender: Host, receiver: Host) -> list[str]:
    return [_match(sender, "dport", receiver), _match(receiver, "sport", sender)]


@contextmanager
def _rules(chain: str, matches: Sequence[str], action: str, *, may_be_idle: bool = False) -> Iterator[None]:
    run("nft", "\n".join(f"add rule ip faults {chain} {match} counter {action}" for match in matches))
    try:
        yield
        idle_count = run("nft", f"list chain ip faults {chain}").count("packets 0 ")
        assert may_be_idle or idle_count < len(matches), "no packet matched"
    finally:
        run("nft", f"flush chain ip faults {chain}")


@contextmanager
def partitioned(host: Host, peers: Sequence[Host], *, may_be_idle: bool = False) -> Iterator[None]:
    matches = [match for peer in peers for match in _packets(host, peer) + _packets(peer, host)]
    with _rules("dropped", matches, "drop", may_be_idle=may_be_idle):
        yield


@contextmanager
def split(side: Sequence[Host], others: Sequence[Host]) -> Iterator[None]:
    """The hosts of each side still reach each other."""
    matches = [match for host in side for peer in others for match in _packets(host, peer) + _packets(peer, host)]
    with _rules("dropped", matches, "drop"):
        yield


@contextmanager
def inbound_blocked(host: Host, peers: Sequence[Host]) -> Iterator[None]:
    """Connections that the host opens keep working."""
    with _rules("dropped", [_match(peer, "dport", host) for peer in peers], "drop"):
        yield


@contextmanager
def inbound_connections_cut(host: Host, peers: Sequence[Host]) -> Iterator[None]:
    """Like `inbound_blocked`, but what the host sends on the connections that it has accepted is lost too."""
    with _rules("dropped", [_match(peer, field, host) for peer in peers for field in ("dport", "sport")], "drop"):
        yield


@contextmanager
def delayed(host: Host, peers: Sequence[Host], seconds: float) -> Iterator[None]:
    """Delays the packets that the host sends. They pass through a TUN device, because some kernels lack netem."""
    in_flight: deque[tuple[float, bytes]] = deque()
    # `select` rejects the high file descriptors of a long test run.
    poller = select.poll()

    def relay() -> None:
        timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else seconds
        if poller.poll(timeout * 1_000):
            in_flight.append((time.monotonic() + seconds, os.read(device.fileno(), MTU)))
        while in_flight and in_flight[0][0] <= time.monotonic():
            device.write(in_flight.popleft()[1])

    with open("/dev/net/tun", "r+b", buffering=0) as device:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN_NO_PI))
        poller.register(device, select.POLLIN)
        for name, value in {"route_localnet": "1", "accept_local": "1", "rp_filter": "0"}.items():
            for interface in ("all", "delay"):
                Path("/proc/sys/net/ipv4/conf", interface, name).write_text(value)
        run("ip", "link", "set", "delay", "up", "mtu", MTU)
        run("ip", "route", "add", "default", "dev", "delay", "table", 1)
        matches = [match for peer in peers for match in _packets(host, peer)]
        with repeating(relay), _rules("delayed", matches, "meta mark set 1"):
            yield
        device.writelines(packet for _, packet in in_flight)
