"""The state and logic that the sync and async clients share. This module performs no network I/O."""

from __future__ import annotations

import functools
import os
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Generic, TypeVar

from . import _config as config
from . import _decode as decode
from . import _encode as encode
from ._call import Call, Effect, Scope
from ._causal import CausalTokens
from ._encode import Message
from ._exchange import Network
from ._fork import ProcessLocal
from ._nodes import Nodes
from ._retry import RetryingRequest, RetrySettings
from ._router import Router
from ._steps import Steps
from .errors import ConfigurationError, ConsistencyNotReachedError, InvalidResponseError
from .models import Duration

T = TypeVar("T")
Connections = TypeVar("Connections")

_RETRIES_MAX = 100


class ClientCore(ABC, Generic[Connections]):
    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        *,
        api_key: str | None = None,
        namespace: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        timeout: Duration = 5.0,
        attempt_timeout: Duration = 1.0,
        retries: int = 3,
        load_balanced: bool = False,
        routing: bool | None = None,
        proxy: str | None = None,
    ) -> None:
        """Validates the settings. The client connects at its first request.

        Args:
            url: The URLs of one or more nodes, in order of preference. Defaults to SOJOURN_URL (comma-separated).
            api_key: Defaults to SOJOURN_API_KEY.
            namespace: Defaults to SOJOURN_NAMESPACE, or else to "default".
            ca_file: A PEM file with the CAs to trust instead of the system's.
            timeout: The time limit for a request, including all retries.
            attempt_timeout: How long to wait for a node before failing over. It doubles with each retry.
            retries: How often to try the list of nodes again.
            load_balanced: Whether an address leads to several nodes. A non-idempotent write is then never resent.
            routing: Whether requests go directly to a session's replicas, if the cluster has more nodes than replicas
                and they are reachable. Defaults to SOJOURN_ROUTING ("on" or "off"), or else to true.
            proxy: The URL of an HTTP proxy for https:// URLs. Defaults to SOJOURN_PROXY.
        """
        endpoints = config.endpoints(url)
        self._create_tls_context = functools.partial(config.tls_context, ca_file, endpoints)
        self._network = Network(self._create_tls_context(), config.proxy(proxy))
        # A proxy may connect to any of a name's addresses.
        load_balanced = load_balanced or any(map(self._network.proxy_for, endpoints))
        self._settings = RetrySettings(
            config.api_key(api_key), encode.seconds(timeout), encode.seconds(attempt_timeout), retries, load_balanced
        )
        if not (self._settings.timeout and self._settings.attempt_timeout and 0 <= retries <= _RETRIES_MAX):
            raise ConfigurationError(f"timeouts must be positive, and `retries` between 0 and {_RETRIES_MAX}")
        self._scope = Scope(config.namespace(namespace), CausalTokens())
        router = ProcessLocal(functools.partial(Router, self._network, endpoints, self._settings.api_key))
        self._nodes = Nodes(endpoints, router if config.routing(routing) else None)
        self._connections = self._create_connections()

    @abstractmethod
    def _create_connections(self) -> ProcessLocal[Connections]:
        """Creates the container for each process's connections."""

    @property
    def namespace(self) -> str:
        """The namespace of all requests."""
        return self._scope.namespace

    def _steps(self, call: Call[T]) -> Steps[T]:
        try:
            body = yield from RetryingRequest(call, self._nodes, self._network.addresses, self._settings).run()
        except ConsistencyNotReachedError as error:
            self._remember(call, error.session_id, error.causal_token)
            raise

        def convert(response: Message) -> tuple[T]:
            self._remember(call, response.get("sessionId"), decode.opaque(response.get("causalToken", "")))
            # The tuple distinguishes a result of `None` from an invalid response.
            return (call.convert(response),)

        result = decode.response(body, convert)
        if result is None:
            raise InvalidResponseError(f"cannot decode the response to {call.method}")
        return result[0]

    def _remember(self, call: Call[T], new_session_id: str | None, token: str) -> None:
        session_id = new_session_id or call.session_id
        if session_id and token:
            only_replace = decode.opaque(call.causal_token) if call.effect is Effect.READ else None
            self._scope.tokens.remember(session_id, token, only_replace=only_replace)
