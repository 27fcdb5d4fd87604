"""Runs requests with blocking I/O."""

from __future__ import annotations

import functools
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Concatenate, ParamSpec, TypeVar, cast

from . import _directory, _http, _sessions, _tokens
from ._call import Call, Scope
from ._connection import BlockingConnection
from ._core import ClientCore
from ._steps import Attempt, Failure, Outcome, Pause

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")


def _blocking(build: Callable[Concatenate[Scope, P], Call[T]]) -> Callable[Concatenate[Client, P], T]:
    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return client._run(build(client._scope, *args, **kwargs))

    functools.update_wrapper(method, build)
    return method


class Client(ClientCore[_http.IdleConnections[BlockingConnection]]):
    """A blocking client. Share one instance between all threads. It remains usable after a fork."""

    create = _blocking(_sessions.create)
    get = _blocking(_sessions.get)
    batch_get = _blocking(_sessions.batch_get)
    update = _blocking(_sessions.update)
    touch = _blocking(_sessions.touch)
    rotate = _blocking(_sessions.rotate)
    revoke = _blocking(_sessions.revoke)
    receipt = _blocking(_sessions.receipt)
    list_sessions = _blocking(_directory.list_sessions)
    end_session = _blocking(_directory.end_session)
    end_all_sessions = _blocking(_directory.end_all_sessions)
    end_namespace = _blocking(_directory.end_namespace)
    logout_receipt = _blocking(_directory.logout_receipt)
    erase_principal = _blocking(_directory.erase_principal)
    erasure_receipt = _blocking(_directory.erasure_receipt)
    get_policy = _blocking(_directory.get_policy)
    set_policy = _blocking(_directory.set_policy)
    list_policies = _blocking(_directory.list_policies)
    mint_token = _blocking(_tokens.mint_token)
    refresh_token = _blocking(_tokens.refresh_token)
    introspect_token = _blocking(_tokens.introspect_token)
    get_keys = _blocking(_tokens.get_keys)

    def close(self) -> None:
        """Closes the idle connections. A later request opens a new one."""
        for connection in self._pool.get().drain():
            connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    @staticmethod
    def _create_pool() -> _http.IdleConnections[BlockingConnection]:
        return _http.IdleConnections()

    def _run(self, call: Call[T]) -> T:
        steps = self._steps(call)
        outcome: Outcome | None = None
        while True:
            try:
                step = steps.send(outcome)
            except StopIteration as finished:
                return cast(T, finished.value)
            if isinstance(step, Pause):
                time.sleep(step.seconds)
                outcome = None
            else:
                outcome = self._send(step)

    def _send(self, attempt: Attempt) -> Outcome:
        idle = self._pool.get()
        reused, expired = idle.take(attempt)
        for stale in expired:
            stale.close()
        connection = reused or self._connect(attempt)
        if isinstance(connection, Failure):
            return connection
        try:
            outcome = connection.exchange(attempt)
        finally:
            if not idle.offer(attempt.node, connection):
                connection.close()
        if _http.discredits_address(outcome):
            self._addresses.record_failure(attempt.node, connection.address)
            for suspect in idle.drain(attempt.node):
                suspect.close()
        return outcome

    def _connect(self, attempt: Attempt) -> BlockingConnection | Failure:
        try:
            resolved = self._resolver.get().resolve(attempt)
        except OSError as error:
            return _http.not_sent(error)
        failure = _http.NO_ADDRESS
        for address, share in self._addresses.in_order(attempt, resolved):
            try:
                return BlockingConnection(address, share, self._tls)
            except OSError as error:
                failure = _http.not_sent(error)
        return failure
