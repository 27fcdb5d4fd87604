"""A webhook receiver that accepts only what the Standard Webhooks verifier and the CloudEvents SDK accept."""

import base64
import json
import os
import site
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self

from tests.support import tools
from tests.support.certificates import create_server_certificate
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports

PATH = "/hooks/path-marker?token=query-marker"
SHUTDOWN_POLL_S = 0.01


def install_verifiers() -> Path:
    """Makes them importable in this process, and returns a Python that has them."""
    python = tools.venv("standardwebhooks==1.4.2", "cloudevents==2.2.0")
    site.addsitedir(str(next(python.parents[1].glob("lib/*/site-packages"))))
    return python


def new_secret() -> str:
    return f"whsec_{base64.b64encode(os.urandom(32)).decode()}"


class Webhook(ExitStack):
    """`start` serves until the context exits. The received events survive `kill`."""

    def __init__(self, directory: Path, *, tls: bool = False) -> None:
        super().__init__()
        install_verifiers()
        directory.mkdir(exist_ok=True)
        self.port = reserve_ports()
        self.certificate = create_server_certificate(directory) if tls else None
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}{PATH}"
        self.secret = new_secret()
        self.secret_file = directory / "webhook.secret"
        self.secret_file.write_text(f"{self.secret}\n")
        # The accepted CloudEvents, with duplicates but without pings.
        self.events: list[Any] = []
        # Chooses the status for a valid event.
        self.respond: Callable[[Any], int] = lambda _: 204
        # For a larger request, the receiver closes the connection without a response.
        self.body_bytes_max = 1 << 30

    def destination(self) -> list[object]:
        """The options of `sojourn forward`."""
        ca = [f"--destination-ca-file={self.certificate.ca_file}"] if self.certificate else []
        return ["--to", self.url, "--secret-file", self.secret_file, *ca]

    def start(self) -> Self:
        server = self.enter_context(Server(self))
        threading.Thread(target=server.serve_forever, args=[SHUTDOWN_POLL_S], daemon=True).start()
        self.callback(server.shutdown)
        return self

    def kill(self) -> None:
        """Closes the port and all connections. `start` opens the same port again."""
        self.close()

    def wait_for(self, event_type: str, count: int = 1) -> list[Any]:
        """Returns the distinct events of the type `sojourn.EVENT_TYPE`, once there are at least `count`."""

        def matching() -> list[Any]:
            return list({it["id"]: it for it in self.events if it["type"] == f"sojourn.{event_type}"}.values())

        wait_until(f"{count} {event_type} events have arrived", lambda: len(matching()) >= count)
        return matching()

    def receive(self, headers: dict[str, str], body: bytes) -> int:
        import standardwebhooks
        from cloudevents.core.bindings.http import HTTPMessage, from_http_event

        try:
            standardwebhooks.Webhook(self.secret).verify(body, headers)
        except standardwebhooks.WebhookVerificationError:
            return 401
        event = json.loads(body)
        parsed = from_http_event(HTTPMessage(headers, body))
        assert (parsed.get_id(), parsed.get_data()) == (headers["webhook-id"], event["data"])
        assert event["specversion"] == "1.0" and headers["content-type"].startswith("application/cloudevents+json")
        status = self.respond(event)
        if status < 300 and event["type"] != "sojourn.ping":
            self.events.append(event)
        return status


class Server(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, webhook: Webhook) -> None:
        self.webhook = webhook
        self.connections: list[socket.socket] = []
        super().__init__(("127.0.0.1", webhook.port), Handler)
        if webhook.certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(webhook.certificate.pem_file)
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

    def get_request(self) -> tuple[socket.socket, Any]:
        connection, address = super().get_request()
        self.connections.append(connection)
        return connection, address

    def server_close(self) -> None:
        super().server_close()
        for connection in self.connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class Handler(BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        with suppress(OSError):
            super().handle()

    def do_POST(self) -> None:
        webhook = self.server.webhook
        length = int(self.headers["Content-Length"])
        if length > webhook.body_bytes_max:
            self.close_connection = True
            return
        body = self.rfile.read(length)
        self.send_response(webhook.receive(dict(self.headers), body) if self.path == PATH else 404)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass
