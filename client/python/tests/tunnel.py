"""A forward proxy that serves CONNECT, and only to loopback."""

import select
import socket
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from support import POLL_S


class Tunnel(ThreadingHTTPServer):
    """`requests` has the target and the headers of each CONNECT."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests = []
        self.is_denying = False
        threading.Thread(target=self.serve_forever, args=[POLL_S], daemon=True).start()

    def stop(self):
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    disable_nagle_algorithm = True

    def do_CONNECT(self):
        self.server.requests.append((self.path, self.headers))
        if self.server.is_denying:
            self.send_error(407)
            return
        with suppress(OSError), socket.create_connection(("127.0.0.1", int(self.path.split(":")[-1]))) as node:
            self.send_response(200)
            self.end_headers()
            others = {node: self.connection, self.connection: node}
            while data := (source := select.select(others, [], [])[0][0]).recv(65_536):
                others[source].sendall(data)

    def log_message(self, *_):
        pass
