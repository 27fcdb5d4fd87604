"""An HTTP proxy in front of a real node, which records requests and injects faults."""

import http.client
import json
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import urlsplit

from support import DEADLINE_S, POLL_S


class Request(NamedTuple):
    method: str
    headers: http.client.HTTPMessage
    message: dict
    client_port: int


class FaultyProxy(ThreadingHTTPServer):
    """Each request consumes one of `faults`. The node applies the request first, unless the fault is a response.

    The faults are "drop" (close the connection), "hang", "truncate" (close it within the body), "chunk" (use chunked
    encoding), "swap" (exchange the response with another request's), "strip" (omit the request ID, as older nodes
    do), "trickle" (never finish the headers), "redirect", and a response as a pair of status and body. `before` runs
    ahead of each request, with its method. `edit_routes` may change the node's routes in place.
    """

    def __init__(self, node_url):
        super().__init__(("127.0.0.1", 0), Handler)
        self.node = urlsplit(node_url).netloc
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.faults = []
        self.before = lambda _method: None
        self.edit_routes = lambda _routes: None
        self.requests = []
        self.gets = []
        self.swapped = []
        self.swap = threading.Barrier(2, timeout=DEADLINE_S)
        self.stopped = threading.Event()
        threading.Thread(target=self.serve_forever, args=[POLL_S], daemon=True).start()

    def stop(self):
        self.stopped.set()
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.server.gets.append(Request(self.path, self.headers, {}, self.client_address[1]))
        status, content = self.forward(None)[:2] if self.path.startswith("/routes") else (200, b"")
        if (self.path, status) == ("/routes", 200):
            routes = json.loads(content)
            self.server.edit_routes(routes)
            content = json.dumps(routes).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def do_POST(self):
        proxy = self.server
        body = self.rfile.read(int(self.headers["Content-Length"]))
        proxy.requests.append(Request(self.path.split("/")[-1], self.headers, json.loads(body), self.client_address[1]))
        proxy.before(self.path.split("/")[-1])
        fault = proxy.faults.pop(0) if proxy.faults else None
        response = (*fault, {}) if isinstance(fault, tuple) else self.forward(body)
        if fault == "swap":
            proxy.swapped.append(response)
            proxy.swap.wait()
            (response,) = (other for other in proxy.swapped if other is not response)
        status, content, headers = response
        if fault == "hang":
            proxy.stopped.wait()
        if fault in ("drop", "hang"):
            self.close_connection = True
            return
        self.send_response(307 if fault == "redirect" else status)
        if fault == "redirect":
            self.send_header("Location", proxy.url + self.path)
        if fault == "trickle":
            self.flush_headers()
            with suppress(OSError):
                while not proxy.stopped.wait(POLL_S):
                    self.wfile.write(b"a")
            self.close_connection = True
            return
        for name in ("Sojourn-Request-Id", "Sojourn-Routes"):
            if name in headers and fault != "strip":
                self.send_header(name, headers[name])
        if fault == "chunk":
            self.send_header("Transfer-Encoding", "chunked")
            content = b"".join(b"%x\r\n%b\r\n" % (len(part), part) for part in (content[:9], content[9:], b""))
        else:
            self.send_header("Content-Length", str(len(content)))
        if fault == "truncate":
            content = content[:-1]
            self.close_connection = True
        self.end_headers()
        self.wfile.write(content)

    def forward(self, body):
        with closing(http.client.HTTPConnection(self.server.node, timeout=DEADLINE_S)) as node:
            node.request(self.command, self.path, body, dict(self.headers))
            response = node.getresponse()
            return response.status, response.read(), response.headers

    def log_message(self, *_):
        pass
