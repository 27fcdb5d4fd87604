"""Runs requests with asyncio."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar, cast

from . import _directory, _http, _sessions, _tokens
from ._call import Call, Scope
from ._core import ClientCore
from ._httpcore import AsyncConnection
from ._steps import Attempt, FailureKind, Outcome, Pause, Reply

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")
# A connection works only in the event loop that opened it.
_PoolByLoop = dict[asyncio.AbstractEventLoop, _http.IdleConnections[AsyncConnection]]


def _awaitable(
    build: Callable[Concatenate[Scope, P], Call[T]],
) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]:
    async def method(client: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await client._run(build(client._scope, *args, **kwargs))

    functools.update_wrapper(method, build)
    return method


class AsyncClient(ClientCore[_PoolByLoop]):
    """An asyncio client with the methods of `Client`. Tasks and event loops can share one instance."""

    create = _awaitable(_sessions.create)
    get = _awaitable(_sessions.get)
    batch_get = _awaitable(_sessions.batch_get)
    update = _awaitable(_sessions.update)
    touch = _awaitable(_sessions.touch)
    rotate = _awaitable(_sessions.rotate)
    revoke = _awaitable(_sessions.revoke)
    receipt = _awaitable(_sessions.receipt)
    list_sessions = _awaitable(_directory.list_sessions)
    end_session = _awaitable(_directory.end_session)
    end_all_sessions = _awaitable(_directory.end_all_sessions)
    end_namespace = _awaitable(_directory.end_namespace)
    logout_receipt = _awaitable(_directory.logout_receipt)
    erase_principal = _awaitable(_directory.erase_principal)
    erasure_receipt = _awaitable(_directory.erasure_receipt)
    get_policy = _awaitable(_directory.get_policy)
    set_policy = _awaitable(_directory.set_policy)
    list_policies = _awaitable(_directory.list_policies)
    mint_token = _awaitable(_tokens.mint_token)
    refresh_token = _awaitable(_tokens.refresh_token)
    introspect_token = _awaitable(_tokens.introspect_token)
    get_keys = _awaitable(_tokens.get_keys)

    async def aclose(self) -> None:
        """Closes the running event loop's idle connections. A later request opens a new one."""
        for connection in self._idle_connections().drain():
            await connection.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.aclose()

    @staticmethod
    def _create_pool() -> _PoolByLoop:
        return {}

    def _idle_connections(self) -> _http.IdleConnections[AsyncConnection]:
        by_loop = self._pool.get()
        running = asyncio.get_running_loop()
        if running not in by_loop:
            for loop in by_loop.copy():
                if loop.is_closed():
                    by_loop.pop(loop, None)
            by_loop[running] = _http.IdleConnections()
        return by_loop[running]

    async def _run(self, call: Call[T]) -> T:
        steps = self._steps(call)
        outcome: Outcome | None = None
        while True:
            try:
                step = steps.send(outcome)
            except StopIteration as finished:
                return cast(T, finished.value)
            outcome = await (asyncio.sleep(step.seconds) if isinstance(step, Pause) else self._send(step))

    async def _send(self, attempt: Attempt) -> Outcome:
        connection, expired = self._idle_connections().take(attempt)
        for stale in expired:
            await stale.aclose()
        if connection is not None:
            return await self._exchange(connection, attempt)
        try:
            resolved = await self._resolver.get().resolve_async(attempt)
        except OSError as error:
            return _http.not_sent(error)
        outcome: Outcome = _http.NO_ADDRESS
        for address, share in self._addresses.in_order(attempt, resolved):
            outcome = await self._exchange(AsyncConnection(address, share, self._tls), share)
            if isinstance(outcome, Reply) or outcome.kind is not FailureKind.NOT_SENT:
                break
        return outcome

    async def _exchange(self, connection: AsyncConnection, attempt: Attempt) -> Outcome:
        idle = self._idle_connections()
        try:
            outcome = await connection.exchange(attempt)
        finally:
            if not idle.offer(attempt.node, connection):
                await connection.aclose()
        if _http.discredits_address(outcome):
            self._addresses.record_failure(attempt.node, connection.address)
            for suspect in idle.drain(attempt.node):
                await suspect.aclose()
        return outcome
