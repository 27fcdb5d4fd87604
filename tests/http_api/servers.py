"""Small servers that stand next to a gateway: the application, and nodes that misbehave."""

import http.client
import ssl
import subprocess
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

SHUTDOWN_POLL_S = 0.05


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
        self.send_response(self.server.status)
        self.send_header("Content-Length", "0")
        self.send_header("Connection", "close")
        self.end_headers()

    do_HEAD = do_POST = do_GET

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
