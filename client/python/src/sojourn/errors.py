"""The errors that the clients raise. Their messages contain no secrets, session IDs or attribute values."""

from __future__ import annotations

from collections.abc import Mapping


class SojournError(Exception):
    """The base class of all errors.

    `reason`, `code` and `metadata` come from the node, and are empty if no node responded. `retry_after` is the
    delay in seconds after which a retry may succeed, or 0.
    """

    def __init__(
        self,
        message: str,
        *,
        reason: str = "",
        code: str = "",
        metadata: Mapping[str, str] | None = None,
        retry_after: float = 0,
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.code = code
        self.metadata = dict(metadata or {})
        self.retry_after = retry_after


class ConfigurationError(SojournError):
    """A client setting is missing or invalid."""


class InvalidRequestError(SojournError):
    """The request is invalid. Nothing was changed."""


class LimitExceededError(InvalidRequestError):
    """A size or count exceeds a limit."""


class MalformedTokenError(InvalidRequestError):
    """The value is not a causal token from this cluster."""


class UnsupportedRequestError(SojournError):
    """The node does not support the request."""


class AuthenticationError(SojournError):
    """The API key is unknown or was revoked."""


class PermissionDeniedError(SojournError):
    """The API key's client has no grant for the request."""


class SessionGoneError(SojournError):
    """The session ID is no longer valid. This is the only error that means that the user is logged out."""


class SessionNotFoundError(SessionGoneError):
    """The session is unknown or has expired."""


class SessionRevokedError(SessionGoneError):
    """The session was revoked. `metadata["revoke_reason"]` has the cause."""


class SessionRotatedError(SessionGoneError):
    """The session has a new ID, and the grace period of this one has ended."""


class SessionAlreadyRotatedError(SojournError):
    """Another request has already rotated this ID, which is still in its grace period."""


class SessionExistsError(SojournError):
    """A session with this adopted ID exists, or existed before."""


class TooManySessionsError(SojournError):
    """The principal has reached the policy's session limit."""


class NamespaceFullError(SojournError):
    """The namespace has reached its session quota."""


class LoginNeededError(SojournError):
    """The session has no login, or its login is too weak or too old."""


class NotAsExpectedError(SojournError):
    """A compare-and-set condition is false. Nothing was changed."""


class UnavailableError(SojournError):
    """No node could serve the request. Nothing was changed, and the session may be valid."""


class NotYetError(UnavailableError):
    """The node cannot determine yet whether the session is valid. Keep the session's cookie."""


class RevocationsTooStaleError(UnavailableError):
    """The node's revocation lag exceeds the limit that the read set."""


class OverloadedError(UnavailableError):
    """The node is overloaded, or the client exceeded its rate limit."""


class DeadlineExceededError(UnavailableError):
    """The deadline passed."""


class OutcomeUnknownError(SojournError):
    """The write may or may not have been applied. Read the session before you repeat it."""


class ConsistencyNotReachedError(SojournError):
    """The write was applied and continues to replicate, but too few replicas acknowledged it in time."""

    causal_token: str = ""
    session_id: str | None = None
    """The new session ID after `create` or `rotate`. It is not in `metadata`, which is therefore safe to log."""


class InternalError(SojournError):
    """The node hit an internal error."""


class InvalidResponseError(SojournError):
    """The response is not a node's response to this request, or cannot be decoded. A write may have been applied."""
