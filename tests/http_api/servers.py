"""Small servers that stand next to a gateway: the application, and nodes that misbehave."""

import base64
import hashlib
import http.client
import ssl
import subprocess
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

SHUTDOWN_POLL_S = 0.05
# From RFC 6455.
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class Request(NamedTuple):
    method: str
    path: str
    headers: http.client.HTTPMessage
    body: bytes


class Recorder(ThreadingHTTPServer):
    """Records every request, and responds with a fixed status."""

    request_queue_size = 128

    def __init__(self, address, status, tls):
        super().__init__(address, RecordingHandler)
        self.status = status
        self.tls = tls
        self.requests = []
        # Returns the Set-Cookie header for a POST to /login.
        self.log_in = None
        self.closed_connections = 0

    def finish_request(self, request, client_address):
        # Clients hang up if they distrust the certificate, and health checks do so without reading the response.
        with suppress(OSError), self.tls.wrap_socket(request, server_side=True) if self.tls else request as stream:
            super().finish_request(stream, client_address)
        self.closed_connections += 1


class RecordingHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(Request(self.command, self.path, self.headers, body))
        if (self.headers["Upgrade"], self.headers.get("Connection", "").lower()) == ("websocket", "upgrade"):
            self.echo_websocket_message()
            return
        self.send_response(self.server.status)
        if (self.command, self.path) == ("POST", "/login"):
            self.send_header("Set-Cookie", self.server.log_in())
        self.send_header("Content-Length", "0")
        self.send_header("Connection", "close")
        self.end_headers()

    do_HEAD = do_POST = do_GET

    def echo_websocket_message(self) -> None:
        """Accepts the handshake, and returns one frame of up to 125 bytes."""
        digest = hashlib.sha1((self.headers["Sec-WebSocket-Key"] + WEBSOCKET_GUID).encode()).digest()
        self.protocol_version = "HTTP/1.1"
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.end_headers()
        opcode, length, *mask = self.rfile.read(6)
        message = [byte ^ mask[index % 4] for index, byte in enumerate(self.rfile.read(length & 0x7F))]
        self.wfile.write(bytes([opcode, len(message), *message]))

    def log_message(self, *_):
        pass


@contextmanager
def recording(host, port, status, certificate=None):
    """Runs a Recorder. `certificate` is the path of a .pem file with a .key file next to it, and enables TLS."""
    tls = None
    if certificate:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate, certificate.with_suffix(".key"))
    with Recorder((host, port), status, tls) as server:
        threading.Thread(target=server.serve_forever, args=[SHUTDOWN_POLL_S], daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def self_signed_certificate(path, name):
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    command += ["-subj", f"/CN={name}", "-addext", f"subjectAltName=DNS:{name}"]
    subprocess.run([*command, "-keyout", path.with_suffix(".key"), "-out", path], check=True, capture_output=True)
    return path
