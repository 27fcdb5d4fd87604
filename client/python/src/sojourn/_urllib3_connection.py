"""Makes urllib3's connections keep the current exchange's deadlines, and report to it.

urllib3's own timeouts do not cover a host name lookup, and start again with each address and each read.
"""

from __future__ import annotations

import contextlib
import http.client
import io
import socket
import ssl
import time
from typing import Any

from urllib3.connection import HTTPConnection, HTTPSConnection

from . import _http
from ._exchange import CURRENT_EXCHANGE
from ._steps import time_left


class _DeadlineReader(io.RawIOBase):
    """Gives each read only the time that remains, so that a trickling response cannot outlast the deadline."""

    def __init__(self, source: socket.socket, stream: io.RawIOBase) -> None:
        self._source = source
        self._stream = stream
        self._deadline = CURRENT_EXCHANGE.get().deadline
        self._is_late = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        if self._is_late:
            raise TimeoutError
        # One late read remains, for a response that has arrived while this process was stalled.
        self._is_late = time.monotonic() > self._deadline
        self._source.settimeout(time_left(self._deadline))
        return self._stream.readinto(buffer)

    def close(self) -> None:
        self._stream.close()
        super().close()


class _Response(http.client.HTTPResponse):
    def __init__(self, source: socket.socket, *arguments: Any, **options: Any) -> None:
        super().__init__(source, *arguments, **options)
        self.fp = io.BufferedReader(_DeadlineReader(source, self.fp.detach()))


class PlainConnection(HTTPConnection):
    response_class = _Response
    _address = ""
    _opened_at = 0.0
    _used_at = 0.0

    @property
    def is_connected(self) -> bool:
        """The pool reconnects unless this is true."""
        is_fresh = time.monotonic() - self._used_at < _http.KEEPALIVE_SECONDS
        return is_fresh and CURRENT_EXCHANGE.get().may_reuse(self._address, self._opened_at) and super().is_connected

    def request(self, *arguments: Any, **options: Any) -> None:
        if self.is_closed:
            self.connect()
        exchange = CURRENT_EXCHANGE.get()
        exchange.start_sending(self._address)
        self._used_at = time.monotonic()
        self.timeout = time_left(exchange.deadline)
        # A node that rejects an oversized request responds, and hangs up without reading the rest.
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            super().request(*arguments, **options)

    def _new_conn(self) -> socket.socket:
        exchange = CURRENT_EXCHANGE.get()
        addresses = exchange.network.addresses
        ordered = addresses.in_order(exchange.attempt, exchange.network.resolver.get().resolve(exchange.first_hop))
        error = OSError("the host name has no address")
        for address in ordered:
            timeout = time_left(exchange.deadline) / (1 if address == ordered[-1] else 2)
            try:
                opened = socket.create_connection((address, self.port), timeout)
            except OSError as failure:
                addresses.record_failure(exchange.attempt.node, address)
                error = failure
                continue
            opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # This limits the TLS handshake.
            opened.settimeout(time_left(exchange.deadline))
            exchange.address = self._address = address
            self._opened_at = time.monotonic()
            return opened
        raise error


class TlsConnection(PlainConnection, HTTPSConnection):
    pass
