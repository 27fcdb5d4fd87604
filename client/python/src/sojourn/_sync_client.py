"""Runs requests with blocking I/O."""

from __future__ import annotations

import functools
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Concatenate, ParamSpec, TypeVar, cast

from . import _directory, _sessions, _tokens
from ._call import Call, Scope
from ._core import ClientCore
from ._fork import ProcessLocal
from ._steps import Outcome, Pause
from ._urllib3 import BlockingTransport

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")


def _blocking(build: Callable[Concatenate[Scope, P], Call[T]]) -> Callable[Concatenate[Client, P], T]:
    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return client._run(build(client._scope, *args, **kwargs))

    functools.update_wrapper(method, build)
    return method


class Client(ClientCore[BlockingTransport]):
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
        self._connections.get().close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def _create_connections(self) -> ProcessLocal[BlockingTransport]:
        return ProcessLocal(functools.partial(BlockingTransport, self._network))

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
                outcome = self._connections.get().send(step)
