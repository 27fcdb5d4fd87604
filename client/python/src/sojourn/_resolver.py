"""Resolves host names within an attempt's deadline.

`getaddrinfo` cannot be interrupted, so each lookup gets a daemon thread. In a pool, hanging lookups would block those
of other names, and the process's exit.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
import threading
import time
from concurrent.futures import Future
from typing import Any

from ._config import Endpoint
from ._steps import Attempt, time_left

# After so long, a lookup is assumed to be stuck even if the resolver has recovered.
_SHARING_SECONDS_MAX = 30.0


class _Lookup:
    def __init__(self, node: Endpoint, last_addresses: list[str]) -> None:
        self.addresses = last_addresses
        self.finished: Future[None] = Future()
        # A waiter that gives up must not cancel it for the others.
        self.finished.set_running_or_notify_cancel()
        self._error = "the host name lookup timed out"
        self._started_at = time.monotonic()
        self.thread = threading.Thread(target=self._run, args=[node], name="sojourn-resolver", daemon=True)
        try:
            self.thread.start()
        except RuntimeError:
            # The process is exiting, or at its thread limit.
            self._run(node)

    def is_shareable(self) -> bool:
        return not self.finished.done() and time.monotonic() - self._started_at < _SHARING_SECONDS_MAX

    def timeout(self, attempt: Attempt) -> float:
        """Leaves time to connect to the last addresses, if there are any."""
        return time_left(attempt.connect_deadline) / (2 if self.addresses else 1)

    def result(self) -> list[str]:
        if addresses := self.addresses:
            return addresses
        raise OSError(self._error)

    def _run(self, node: Endpoint) -> None:
        try:
            results = socket.getaddrinfo(node.host, node.port, type=socket.SOCK_STREAM)
            self.addresses = [format_address(*result[4]) for result in results]
        except (OSError, UnicodeError) as error:
            self._error = str(error)
            # Only an unavailable resolver leaves the last addresses in use. A removed name does not.
            if getattr(error, "errno", None) != socket.EAI_AGAIN:
                self.addresses = []
        finally:
            self.finished.set_result(None)


class Resolver:
    """Lets one process's requests share the lookups in flight. A race between threads only repeats a lookup."""

    def __init__(self) -> None:
        self._latest: dict[Endpoint, _Lookup] = {}

    def resolve(self, attempt: Attempt) -> list[str]:
        """Returns at least one IP address, or raises `OSError`."""
        if is_address(attempt.node.host):
            return [attempt.node.host]
        lookup = self._look_up(attempt.node)
        # Wait for the thread to exit, because uWSGI may fork next, or run no thread between requests.
        if lookup.thread.is_alive():
            lookup.thread.join(lookup.timeout(attempt))
        return lookup.result()

    async def resolve_async(self, attempt: Attempt) -> list[str]:
        if is_address(attempt.node.host):
            return [attempt.node.host]
        lookup = self._look_up(attempt.node)
        finished = asyncio.wrap_future(lookup.finished)
        try:
            await asyncio.wait([finished], timeout=lookup.timeout(attempt))
        finally:
            # The lookup may outlive the event loop.
            finished.cancel()
        return lookup.result()

    def _look_up(self, node: Endpoint) -> _Lookup:
        lookup = self._latest.get(node)
        if lookup is None or not lookup.is_shareable():
            lookup = self._latest[node] = _Lookup(node, lookup.addresses if lookup else [])
        return lookup


def is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def format_address(host: Any, _port: Any, _flow: int = 0, scope: int = 0) -> str:
    """A link-local IPv6 address needs its scope."""
    return f"{host}%{scope}" if scope else str(host)
