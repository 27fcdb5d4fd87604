"""Runs requests with asyncio."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar, cast

from . import _directory, _sessions, _tokens
from ._call import Call, Scope
from ._core import ClientCore
from ._fork import ProcessLocal
from ._steps import Outcome, Pause

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._aiohttp import AsyncTransport

P = ParamSpec("P")
T = TypeVar("T")
# A connection works only in the event loop that opened it.
_TransportByLoop = dict[asyncio.AbstractEventLoop, "AsyncTransport"]


def _awaitable(
    build: Callable[Concatenate[Scope, P], Call[T]],
) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]:
    async def method(client: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await client._run(build(client._scope, *args, **kwargs))

    functools.update_wrapper(method, build)
    return method


class AsyncClient(ClientCore[_TransportByLoop]):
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
        if transport := self._connections.get().pop(asyncio.get_running_loop(), None):
            await transport.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.aclose()

    def _create_connections(self) -> ProcessLocal[_TransportByLoop]:
        # Importing aiohttp takes tenths of a second, which users of the blocking client should not pay.
        from ._aiohttp import AsyncTransport

        # The router uses urllib3, which may disable a context's host name check and verify the name itself.
        network = replace(self._network, tls=self._create_tls_context())
        self._create_transport = functools.partial(AsyncTransport, network)
        return ProcessLocal(dict)

    def _transport(self) -> AsyncTransport:
        by_loop = self._connections.get()
        running = asyncio.get_running_loop()
        if running not in by_loop:
            for loop in by_loop.copy():
                if loop.is_closed():
                    by_loop.pop(loop, None)
            by_loop[running] = self._create_transport()
        return by_loop[running]

    async def _run(self, call: Call[T]) -> T:
        steps = self._steps(call)
        outcome: Outcome | None = None
        while True:
            try:
                step = steps.send(outcome)
            except StopIteration as finished:
                return cast(T, finished.value)
            outcome = await (asyncio.sleep(step.seconds) if isinstance(step, Pause) else self._transport().send(step))
