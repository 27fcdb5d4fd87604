"""A forwarder that Prometheus monitors, and a webhook that can fail."""

from __future__ import annotations

import base64
import os
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from network_hosts import Cluster, Node
from prometheus_host import DRILL_ADDRESS, Prometheus

METRICS_PORT = 7082


class Webhook(ThreadingTCPServer):
    """Responds to every event with `status`."""

    daemon_threads = True
    request_queue_size = 64
    status = HTTPStatus.NO_CONTENT


class Handler(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(self.server.status)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def forwarding(cluster: Cluster, prometheus: Prometheus, node: Node, namespace: str) -> Iterator[Webhook]:
    """Runs a forwarder on a node's host. Each run resumes from the previous one's cursor."""
    home = cluster.desk.files / "home"
    (home / "secret").write_bytes(b"whsec_" + base64.b64encode(os.urandom(32)))
    with Webhook((DRILL_ADDRESS, 0), Handler) as webhook, (node.host.files / "forward.log").open("ab") as log:
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        command = node.host.command(
            *(str(cluster.built / "sojourn"), "forward", namespace, f"--region={node.region}"),
            *(f"--to=http://{DRILL_ADDRESS}:{webhook.server_address[1]}", "--secret-file=secret"),
            f"--metrics-listen=0.0.0.0:{METRICS_PORT}",
        )
        environment = {"PATH": os.environ["PATH"], "HOME": str(home)}
        with subprocess.Popen(command, cwd=home, env=environment, stderr=log) as forwarder:
            prometheus.scrape_forwarders(f"{node.name}.example:{METRICS_PORT}")
            try:
                yield webhook
            finally:
                prometheus.scrape_forwarders()
                forwarder.terminate()
                webhook.shutdown()
