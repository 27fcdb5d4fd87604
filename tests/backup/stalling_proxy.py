"""Pauses an upload at a known point."""

import select
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer


class StallingProxy(ThreadingTCPServer):
    """Forwards to a loopback port. A request that contains `trigger` waits until `resume` is set."""

    daemon_threads = True

    def __init__(self, port: int, trigger: bytes) -> None:
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.port = port
        self.trigger = trigger
        self.stalled = threading.Event()
        self.resume = threading.Event()
        self.drops_stalled_request = False


class Forwarder(BaseRequestHandler):
    server: StallingProxy

    def handle(self) -> None:
        proxy = self.server
        with suppress(OSError), socket.create_connection(("127.0.0.1", proxy.port)) as upstream:
            peers = {self.request: upstream, upstream: self.request}
            while True:
                source = select.select(list(peers), [], [])[0][0]
                if not (data := source.recv(1 << 20)):
                    return
                if source is self.request and proxy.trigger in data and not proxy.resume.is_set():
                    proxy.stalled.set()
                    proxy.resume.wait()
                    if proxy.drops_stalled_request:
                        return
                peers[source].sendall(data)


@contextmanager
def stalling_proxy(port: int, trigger: bytes) -> Iterator[StallingProxy]:
    with StallingProxy(port, trigger) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.drops_stalled_request = True
            proxy.resume.set()
            proxy.shutdown()
