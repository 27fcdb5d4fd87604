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
from ._steps import Attempt, Failure, FailureKind, Outcome, Pause

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")


def _blocking(build: Callable[Concatenate[Scope, P], Call[T]]) -> Callable[Concatenate[Client, P], T]:
    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return client._run(build(client._scope, *args, **kwargs))

    functools.update_wrapper(method, build)
    return method


class Client(ClientCore):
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
        for connection in self._idle.drain():
            connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def _reset_process_state(self) -> None:
        self._idle: _http.IdleConnections[BlockingConnection] = _http.IdleConnections()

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
        connection, expired = self._idle.take(attempt)
        for stale in expired:
            stale.close()
        if connection is None:
            try:
                connection = BlockingConnection(attempt, self._tls)
            except OSError as error:
                return Failure(FailureKind.NOT_SENT, str(error) or type(error).__name__)
        try:
            return connection.exchange(attempt)
        finally:
            if not self._idle.offer(attempt.node, connection):
                connection.close()
