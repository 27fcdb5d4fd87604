"""Picks unused loopback ports for test servers."""

import random
import socket

# Below the ephemeral range, so that no outgoing connection takes a port while its server starts or restarts.
PORTS = range(10_000, 20_000)


def free_ports():
    for port in random.sample(PORTS, len(PORTS)):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        yield port
