"""Reserves loopback ports, and connects to them."""

import random
import socket
import ssl
from contextlib import ExitStack, suppress

# Below the ephemeral range, so that no outgoing connection takes a port while its server starts or restarts.
PORTS = range(10_000, 20_000)
# A loopback port, or a socket that is already connected.
Endpoint = int | socket.socket

_reservations = ExitStack()
# The locks do not reach into a private network namespace.
_reserved: set[int] = set()


def reserve_ports(count: int = 1) -> int:
    """Reserves consecutive ports until this process exits, and returns the first."""
    for first in random.sample(PORTS, len(PORTS)):
        ports = range(first, first + count)
        if not _reserved.isdisjoint(ports):
            continue
        with suppress(OSError), ExitStack() as locks:
            for port in ports:
                # An abstract socket is a lock that concurrent test runs also see.
                locks.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0sojourn-test-port-{port}")
                socket.create_server(("127.0.0.1", port)).close()
            _reservations.push(locks.pop_all())
            _reserved.update(ports)
            return first
    raise OSError(f"there are no {count} consecutive free ports")


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def open_socket(endpoint: Endpoint, timeout: float, tls: ssl.SSLContext | None) -> socket.socket:
    stream = socket.create_connection(("127.0.0.1", endpoint), timeout) if isinstance(endpoint, int) else endpoint
    stream.settimeout(timeout)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return tls.wrap_socket(stream, server_hostname="127.0.0.1") if tls else stream
