"""Sends attempts with urllib3. Its retries and redirects are off, so it never sends a request twice."""

from __future__ import annotations

import contextlib
import time
from typing import Any

import urllib3

from . import _http
from ._config import Endpoint
from ._exchange import CURRENT_EXCHANGE, Exchange, Network
from ._steps import REQUEST_ID_HEADER, Attempt, Outcome, time_left
from ._urllib3_connection import PlainConnection, TlsConnection

# urllib3 logs a warning for each connection beyond this number.
_IDLE_CONNECTIONS_MAX = 256
_CHUNK_BYTES = 64 * 1024
_NO_RETRIES = urllib3.Retry(False, redirect=False)


class BlockingTransport:
    """One process's connections. It needs no lock: a race only closes a connection, or fails before sending."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._pools: dict[Endpoint, urllib3.HTTPConnectionPool] = {}
        self._recently_used: set[Endpoint] = set()
        self._sweep_at = 0.0

    def send(self, attempt: Attempt) -> Outcome:
        exchange = Exchange(self._network, attempt)
        token = CURRENT_EXCHANGE.set(exchange)
        try:
            response = self._pool(attempt.node).urlopen(
                attempt.http_method,
                attempt.path,
                body=attempt.body or None,
                headers=attempt.headers,
                retries=_NO_RETRIES,
                redirect=False,
                assert_same_host=False,
                timeout=time_left(attempt.deadline),
                preload_content=False,
                decode_content=False,
            )
            return _read(response, exchange)
        except (urllib3.exceptions.HTTPError, OSError, ValueError) as error:
            return exchange.failure(error)
        finally:
            CURRENT_EXCHANGE.reset(token)

    def close(self) -> None:
        self._close_pools_except(set())

    def _pool(self, node: Endpoint) -> urllib3.HTTPConnectionPool:
        self._recently_used.add(node)
        if (now := time.monotonic()) > self._sweep_at:
            # A node that has left the cluster would keep its sockets permanently.
            self._sweep_at = now + _http.KEEPALIVE_SECONDS
            self._close_pools_except(self._recently_used)
            self._recently_used = {node}
        return self._pools.get(node) or self._pools.setdefault(node, self._create_pool(node))

    def _close_pools_except(self, kept: set[Endpoint]) -> None:
        for node in self._pools.copy():
            with contextlib.suppress(KeyError):
                if node not in kept:
                    self._pools.pop(node).close()

    def _create_pool(self, node: Endpoint) -> urllib3.HTTPConnectionPool:
        options: dict[str, Any] = {"maxsize": _IDLE_CONNECTIONS_MAX}
        if node.scheme == "https":
            options |= {"ssl_context": self._network.tls, "server_hostname": node.tls_name or node.host}
        if proxy := self._network.proxy_for(node):
            manager: urllib3.PoolManager = urllib3.ProxyManager(proxy.endpoint.url, proxy_headers=proxy.headers)
        else:
            manager = urllib3.PoolManager()
        pool = manager.connection_from_host(node.host, node.port, node.scheme, options)
        pool.ConnectionCls = TlsConnection if node.scheme == "https" else PlainConnection
        return pool


def _read(response: urllib3.BaseHTTPResponse, exchange: Exchange) -> Outcome:
    try:
        if _http.is_misdelivered(exchange.attempt, response.headers.getlist(REQUEST_ID_HEADER)):
            exchange.discredit_address()
            return _http.MISDELIVERED
        body = bytearray()
        while chunk := response.read(_CHUNK_BYTES):
            _http.append_chunk(body, chunk)
        return _http.reply(response.status, response.headers, body)
    finally:
        # A response that was read completely has already returned its connection to the pool.
        if response.connection is not None:
            response.close()
            response.release_conn()
