"""The network between regions: TCP proxies that add latency and can be partitioned."""

from __future__ import annotations

import queue
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

ONE_WAY_SECONDS = 0.04


class Wan:
    def __init__(self, one_way_seconds: float = ONE_WAY_SECONDS) -> None:
        self.one_way_seconds = one_way_seconds
        self.connected = threading.Event()
        self.connected.set()
        self.listeners: list[socket.socket] = []

    def route(self, target: int) -> int:
        """Returns a port that leads to the target port."""
        listener = socket.create_server(("127.0.0.1", 0))
        self.listeners.append(listener)
        threading.Thread(target=self.accept, args=(listener, target), daemon=True).start()
        return int(listener.getsockname()[1])

    @contextmanager
    def partitioned(self) -> Iterator[None]:
        """Delivers nothing and closes nothing, so that nodes have to detect the partition by themselves."""
        self.connected.clear()
        try:
            yield
        finally:
            self.connected.set()

    def close(self) -> None:
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def accept(self, listener: socket.socket, target: int) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.relay, args=(listener.accept()[0], target), daemon=True).start()

    def relay(self, near: socket.socket, target: int) -> None:
        with suppress(OSError), near, socket.create_connection(("127.0.0.1", target)) as far:
            responses = threading.Thread(target=self.forward, args=(far, near), daemon=True)
            responses.start()
            self.forward(near, far)
            responses.join()

    def forward(self, source: socket.socket, sink: socket.socket) -> None:
        in_flight: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

        def receive() -> None:
            with suppress(OSError):
                while data := source.recv(1 << 16):
                    in_flight.put((time.monotonic() + self.one_way_seconds, data))
            in_flight.put((0, b""))

        threading.Thread(target=receive, daemon=True).start()
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                due, data = in_flight.get()
                time.sleep(max(0, due - time.monotonic()))
                self.connected.wait()
                if not data:
                    break
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
