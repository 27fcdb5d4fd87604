"""A blocking keep-alive connection. With httpcore, a request would cost about twice the CPU time."""

from __future__ import annotations

import http.client
import io
import re
import selectors
import socket
import ssl
import time
from typing import Any, cast

from . import _http
from ._steps import REQUEST_ID_HEADER, Attempt, Failure, FailureKind, Outcome, Reply

_CHUNK_BYTES = 64 * 1024
# `select` cannot watch high file descriptors, and Windows has no `poll`.
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)
# Lowercase headers, as nodes send them, that affect neither the framing nor the connection.
_OTHER_HEADERS = rb"(?:(?!content-length:|transfer-encoding:|connection:)[a-z-]+: [ -~]*\r\n){0,16}"
_PLAIN_HEAD = re.compile(
    rb"HTTP/1\.1 200 OK\r\n%bcontent-length: (\d{1,5})\r\n%b\r\n" % (_OTHER_HEADERS, _OTHER_HEADERS)
)
_ECHOED_ID = re.compile(f"\n{REQUEST_ID_HEADER}:(.*)")


def plain_body(received: bytes, attempt: Attempt) -> bytes | None:
    """The fast path: returns the body of a node's usual, complete response. `http.client` parses all others."""
    head = _PLAIN_HEAD.match(received)
    if not head or head.end() + int(head[1]) != len(received):
        return None
    return None if _http.is_misdelivered(attempt, _ECHOED_ID.findall(head[0].decode())) else received[head.end() :]


class _ResponseStream(io.RawIOBase):
    """Gives each read only the time that remains, so that a trickling response cannot outlast the deadline."""

    def __init__(self, received: bytes, source: socket.socket, deadline: float) -> None:
        self._received = io.BytesIO(received)
        self._source = source
        self._deadline = deadline

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._source.settimeout(_http.time_left(self._deadline))
        return self._received.readinto(buffer) or self._source.recv_into(buffer)

    def makefile(self, _mode: str) -> io.BufferedReader:
        """This is all that `HTTPResponse` needs from a socket."""
        return io.BufferedReader(self)


class BlockingConnection:
    def __init__(self, address: str, attempt: Attempt, tls: ssl.SSLContext | None) -> None:
        """Connects to one address of the attempt's node, or raises `OSError`."""
        node = attempt.node
        self.address = address
        self._socket = socket.create_connection((address, node.port), _http.time_left(attempt.connect_deadline))
        try:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if node.scheme == "https":
                assert tls is not None, "a client with an https:// URL has a TLS context"
                self._socket.settimeout(_http.time_left(attempt.connect_deadline))
                self._socket = tls.wrap_socket(self._socket, server_hostname=node.host)
        except OSError:
            self._socket.close()
            raise
        self._selector = _Selector()
        self._selector.register(self._socket.fileno(), selectors.EVENT_READ)
        self._reusable_until = 0.0

    def is_available(self) -> bool:
        return time.monotonic() < self._reusable_until

    def has_expired(self) -> bool:
        # An idle connection becomes readable when the node closes it.
        return not self.is_available() or bool(self._selector.select(0))

    def close(self) -> None:
        self._selector.close()
        self._socket.close()

    def exchange(self, attempt: Attempt) -> Outcome:
        self._reusable_until = 0.0
        try:
            self._write(attempt)
            return self._read(attempt)
        except (OSError, ValueError, http.client.HTTPException) as error:
            # The message of a protocol error can quote the response, so report only its type.
            kind = FailureKind.TIMED_OUT if isinstance(error, TimeoutError) else FailureKind.CONNECTION_LOST
            return Failure(kind, type(error).__name__, self.address)

    def _write(self, attempt: Attempt) -> None:
        # The client has validated every header value that comes from its caller.
        headers = "".join([f"{name}: {value}\r\n" for name, value in attempt.headers.items()])
        head = f"{attempt.http_method} {attempt.path} HTTP/1.1\r\n{headers}Content-Length: {len(attempt.body)}\r\n\r\n"
        self._socket.settimeout(_http.time_left(attempt.deadline))
        try:
            self._socket.sendall(head.encode() + attempt.body)
        except (ConnectionError, ssl.SSLError):
            # A node that rejects an oversized request responds, and hangs up without reading the rest.
            return

    def _read(self, attempt: Attempt) -> Outcome:
        self._socket.settimeout(_http.time_left(attempt.deadline))
        received = self._socket.recv(_CHUNK_BYTES)
        if (content := plain_body(received, attempt)) is not None:
            self._reusable_until = time.monotonic() + _http.KEEPALIVE_SECONDS
            return Reply(200, content)
        stream = _ResponseStream(received, self._socket, attempt.deadline)
        response = http.client.HTTPResponse(cast(socket.socket, stream))
        response.begin()
        if _http.is_misdelivered(attempt, response.headers.get_all(REQUEST_ID_HEADER, ())):
            return _http.MISDELIVERED
        body = bytearray()
        while chunk := response.read(_CHUNK_BYTES):
            _http.append_chunk(body, chunk, attempt)
        if response.length:
            raise http.client.IncompleteRead(b"")
        if not response.will_close:
            self._reusable_until = time.monotonic() + _http.KEEPALIVE_SECONDS
        return Reply(response.status, bytes(body))
