"""Follows one attempt through an HTTP library, to decide which connection it may use, and whether it was sent.

The libraries' errors do not show whether a request has left. So their connections report it here, just before it does.
"""

from __future__ import annotations

import ssl
from contextvars import ContextVar
from dataclasses import dataclass, field, replace

from ._addresses import Addresses
from ._config import Endpoint, Proxy
from ._fork import ProcessLocal
from ._resolver import Resolver
from ._steps import Attempt, Failure, FailureKind


@dataclass(frozen=True)
class Network:
    """How a client reaches nodes, and what it has learned about their addresses."""

    tls: ssl.SSLContext | None
    proxy: Proxy | None
    resolver: ProcessLocal[Resolver] = field(default_factory=lambda: ProcessLocal(Resolver))
    addresses: Addresses = field(default_factory=Addresses)

    def proxy_for(self, node: Endpoint) -> Proxy | None:
        """Without TLS, a proxy would see the API key."""
        return self.proxy if node.scheme == "https" else None


@dataclass(slots=True)
class Exchange:
    network: Network
    attempt: Attempt
    address: str | None = None
    """The IP address that is to blame for a failure."""
    may_be_sent: bool = False

    @property
    def deadline(self) -> float:
        """The deadline of the current phase."""
        return self.attempt.deadline if self.may_be_sent else self.attempt.connect_deadline

    @property
    def first_hop(self) -> Attempt:
        """The attempt, addressed to the host that this process connects to."""
        proxy = self.network.proxy_for(self.attempt.node)
        return replace(self.attempt, node=proxy.endpoint) if proxy else self.attempt

    def may_reuse(self, address: str, opened_at: float) -> bool:
        """After a timeout, the other connections to the same address would probably fail in the same way."""
        has_failed = self.network.addresses.failed_at(self.attempt.node, address) >= opened_at
        return not (has_failed or self.attempt.needs_new_connection)

    def start_sending(self, address: str) -> None:
        self.address = address
        self.may_be_sent = True

    def discredit_address(self) -> None:
        if self.address is not None:
            self.network.addresses.record_failure(self.attempt.node, self.address)

    def failure(self, error: BaseException) -> Failure:
        """Classifies a library's error by its causes."""
        causes = [error]
        while (cause := causes[-1].__cause__ or _wrapped_error(causes[-1])) and cause not in causes:
            causes.append(cause)
        is_timeout = any(isinstance(cause, TimeoutError) for cause in causes)
        if is_timeout or not self.may_be_sent:
            self.discredit_address()
        if self.may_be_sent:
            # The message of a protocol error can quote the response, so report only its type.
            kind = FailureKind.TIMED_OUT if is_timeout else FailureKind.CONNECTION_LOST
            return Failure(kind, type(causes[-1]).__name__, self.address)
        detail = "timed out" if is_timeout else str(causes[-1]) or type(causes[-1]).__name__
        is_untrusted = isinstance(causes[-1], ssl.SSLCertVerificationError)
        return Failure(FailureKind.NOT_SENT, detail, is_certificate_rejected=is_untrusted)


def _wrapped_error(error: BaseException) -> BaseException | None:
    return next((argument for argument in error.args if isinstance(argument, Exception)), None)


CURRENT_EXCHANGE: ContextVar[Exchange] = ContextVar("sojourn_exchange")
