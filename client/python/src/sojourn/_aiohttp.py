"""Sends attempts with aiohttp. It resends no POST request, and redirects are off."""

from __future__ import annotations

import asyncio
import math
import selectors
import socket
import time
import weakref
from typing import Any

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.connector import Connection

from . import _http
from ._exchange import CURRENT_EXCHANGE, Exchange, Network
from ._resolver import format_address
from ._steps import REQUEST_ID_HEADER, Attempt, Outcome, time_left

# How long a connection attempt runs before the host's next address is tried as well.
_NEXT_ADDRESS_SECONDS = 0.1
# `select` cannot watch high file descriptors, and Windows has no `poll`.
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class _Resolver(AbstractResolver):
    async def resolve(self, host: str, port: int = 0, family: int = socket.AF_INET) -> list[ResolveResult]:
        exchange = CURRENT_EXCHANGE.get()
        resolved = await exchange.network.resolver.get().resolve_async(exchange.first_hop)
        ordered = exchange.network.addresses.in_order(exchange.attempt, resolved)
        # If no connection opens, the next attempt starts with another address.
        exchange.address = ordered[0]
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address in ordered
        ]

    async def close(self) -> None:
        pass


class _Connector(aiohttp.TCPConnector):
    """Reports to the current exchange, and skips the idle connections that it must not use."""

    def __init__(self) -> None:
        super().__init__(
            limit=0,
            keepalive_timeout=_http.KEEPALIVE_SECONDS,
            resolver=_Resolver(),
            use_dns_cache=False,
            happy_eyeballs_delay=_NEXT_ADDRESS_SECONDS,
        )
        self._opened_at: weakref.WeakKeyDictionary[object, float] = weakref.WeakKeyDictionary()

    def __del__(self, _warnings: Any = None) -> None:
        """aiohttp would log an error, and in a forked process shut down the parent's connections."""

    async def connect(self, *arguments: Any, **options: Any) -> Connection:
        exchange = CURRENT_EXCHANGE.get()
        while True:
            connection = await super().connect(*arguments, **options)
            transport = connection.transport
            if transport is None or not (peer := transport.get_extra_info("peername")):
                connection.close()
                raise aiohttp.ClientConnectionError("the connection was closed immediately")
            address = format_address(*peer)
            opened_at = self._opened_at.get(connection.protocol)
            if opened_at is None:
                self._opened_at[connection.protocol] = time.monotonic()
            elif not exchange.may_reuse(address, opened_at) or _is_closed_by_peer(transport):
                connection.close()
                continue
            exchange.start_sending(address)
            return connection


def _is_closed_by_peer(idle: asyncio.Transport) -> bool:
    """The event loop may not have run since it happened."""
    with _Selector() as selector:
        selector.register(idle.get_extra_info("socket").fileno(), selectors.EVENT_READ)
        return bool(selector.select(0))


class AsyncTransport:
    """The connections of the running event loop."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._session = aiohttp.ClientSession(
            connector=_Connector(), cookie_jar=aiohttp.DummyCookieJar(), auto_decompress=False
        )
        # An application need not close its client, but aiohttp would log an error.
        weakref.finalize(self, self._session.detach)
        self._in_flight = 0
        self._is_closing = False

    async def send(self, attempt: Attempt) -> Outcome:
        exchange = Exchange(self._network, attempt)
        token = CURRENT_EXCHANGE.set(exchange)
        self._in_flight += 1
        try:
            return await self._request(exchange)
        # Before Python 3.11, asyncio has its own class for timeouts.
        except asyncio.TimeoutError:
            return exchange.failure(TimeoutError())
        except (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError) as error:
            return exchange.failure(error)
        finally:
            CURRENT_EXCHANGE.reset(token)
            self._in_flight -= 1
            if self._is_closing:
                await self.aclose()

    async def aclose(self) -> None:
        """Closes the connections once no request is in flight."""
        self._is_closing = True
        if not self._in_flight:
            await self._session.close()

    async def _request(self, exchange: Exchange) -> Outcome:
        attempt = exchange.attempt
        node = attempt.node
        proxy = self._network.proxy_for(node)
        async with self._session.request(
            attempt.http_method,
            node.url + attempt.path,
            data=attempt.body or None,
            headers={"Accept-Encoding": "identity", **attempt.headers},
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(
                total=time_left(attempt.deadline), connect=time_left(attempt.connect_deadline), ceil_threshold=math.inf
            ),
            ssl=self._network.tls or True,
            server_hostname=node.tls_name or None,
            proxy=proxy.endpoint.url if proxy else None,
            proxy_headers=proxy.headers if proxy else None,
        ) as response:
            if _http.is_misdelivered(attempt, response.headers.getall(REQUEST_ID_HEADER, ())):
                exchange.discredit_address()
                return _http.MISDELIVERED
            body = bytearray()
            while chunk := await response.content.readany():
                _http.append_chunk(body, chunk)
            return _http.reply(response.status, response.headers, body)
