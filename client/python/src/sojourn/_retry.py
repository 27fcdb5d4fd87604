"""Deadlines, retries and failover. This module performs no I/O: it yields steps for a client to run."""

from __future__ import annotations

import random
import time
from dataclasses import dataclass, field
from typing import Any

from . import _decode as decode
from . import _encode as encode
from ._call import Call, Effect
from ._config import Endpoint
from ._nodes import Nodes
from ._steps import Attempt, Failure, FailureKind, Outcome, Pause, Reply, Steps
from .errors import (
    ConsistencyNotReachedError,
    DeadlineExceededError,
    InvalidResponseError,
    NotYetError,
    OutcomeUnknownError,
    SojournError,
    UnavailableError,
)

_BACKOFF_BASE_SECONDS = 0.05
_BACKOFF_MAX_SECONDS = 1.0
# The node's deadline is earlier than the client's by up to this much, so that its more specific error arrives.
_RESPONSE_MARGIN_SECONDS = 0.25
# Well within the two minutes for which a node remembers an idempotency key.
_RESEND_WINDOW_SECONDS = 10.0
_OUTCOME_UNKNOWN_REASONS = ("", "TIMED_OUT", "STORE_FAILED")
_UNHEALTHY_NODE_REASONS = ("", "NOT_READY", "OVERLOADED", "STORE_FAILED", "AUDIT_FAILED")


@dataclass(frozen=True)
class RetrySettings:
    api_key: str = field(repr=False)
    timeout: float
    attempt_timeout: float
    retries: int
    load_balanced: bool


class RetryingRequest:
    """One request, over all of its attempts."""

    def __init__(self, call: Call[Any], nodes: Nodes, settings: RetrySettings) -> None:
        self._call = call
        self._nodes = nodes
        self._settings = settings
        self._body = encode.request_body(call.message)
        timeout = call.options.get("timeout")
        self._deadline = time.monotonic() + (settings.timeout if timeout is None else encode.seconds(timeout))
        self._is_idempotent = call.effect is not Effect.NON_IDEMPOTENT_WRITE
        # Abandoning such an attempt early gains nothing: it cannot be repeated, or is expected to be slow.
        self._uses_whole_timeout = not self._is_idempotent or call.waits_for_regions
        self._may_be_applied = False

    def run(self) -> Steps[bytes]:
        """Tries each node once per round, and returns the body of the first successful response."""
        reported: SojournError = DeadlineExceededError("the deadline passed before the request was sent")
        not_yet: NotYetError | None = None
        for round_number in range(self._settings.retries + 1):
            if round_number > 0:
                backoff = min(_BACKOFF_BASE_SECONDS * 2 ** (round_number - 1), _BACKOFF_MAX_SECONDS)
                delay = reported.retry_after + backoff * random.uniform(0.5, 1)
                if time.monotonic() + delay >= self._deadline:
                    break
                yield Pause(delay)
            for node in self._nodes.in_order(may_probe=not self._uses_whole_timeout):
                if time.monotonic() >= self._deadline:
                    break
                outcome = yield from self._try_node(node, self._settings.attempt_timeout * 2**round_number)
                if isinstance(outcome, Reply) and outcome.status == 200:
                    self._nodes.record_success(node)
                    return outcome.body
                error = self._retryable_error(node, outcome)
                # A node's explanation is more useful than a later connection failure.
                if error.reason or not reported.reason:
                    reported = error
                if isinstance(error, NotYetError) and self._call.not_yet_wait is not None:
                    not_yet = error
                    self._deadline = min(self._deadline, time.monotonic() + self._call.not_yet_wait)
            if not_yet:
                reported = not_yet
                break
        if self._may_be_applied:
            raise _outcome_unknown(reported)
        raise reported

    def _try_node(self, node: Endpoint, timeout: float) -> Steps[Outcome]:
        started = time.monotonic()
        outcome = yield from self._send(node, timeout, needs_new_connection=False)
        is_lost = isinstance(outcome, Failure) and outcome.kind is FailureKind.CONNECTION_LOST
        is_in_time = time.monotonic() < min(started + _RESEND_WINDOW_SECONDS, self._deadline)
        if not (is_lost and is_in_time) or (self._settings.load_balanced and not self._is_idempotent):
            return outcome
        # The node may just have closed a keep-alive connection. If it accepts a new one immediately, it has not
        # restarted, and still knows the idempotency key. A later retry would lack that assurance.
        self._may_be_applied = self._call.effect is not Effect.READ
        return (yield from self._send(node, timeout, needs_new_connection=True))

    def _send(self, node: Endpoint, timeout: float, *, needs_new_connection: bool) -> Steps[Outcome]:
        now = time.monotonic()
        connect_deadline = min(now + timeout, self._deadline)
        deadline = self._deadline if self._uses_whole_timeout else connect_deadline
        node_timeout = deadline - now - min((deadline - now) / 5, _RESPONSE_MARGIN_SECONDS)
        headers = {
            "Host": node.authority,
            "Authorization": f"Bearer {self._settings.api_key}",
            "Content-Type": "application/json",
            "Connect-Protocol-Version": "1",
            "Connect-Timeout-Ms": str(max(int(node_timeout * 1000), 1)),
        }
        if traceparent := self._call.options.get("traceparent"):
            headers["traceparent"] = traceparent
        outcome = yield Attempt(
            node, self._call.method, headers, self._body, connect_deadline, deadline, needs_new_connection
        )
        assert outcome is not None, "only a pause has no outcome"
        return outcome

    def _retryable_error(self, node: Endpoint, outcome: Outcome) -> SojournError:
        """Returns the error of a failed attempt if another attempt is safe and useful. Otherwise raises it."""
        error = _error(node, outcome)
        if error.reason in _UNHEALTHY_NODE_REASONS:
            self._nodes.record_failure(node)
        else:
            self._nodes.record_success(node)
        is_retryable = isinstance(error, UnavailableError)
        was_sent = isinstance(outcome, Reply) or outcome.kind is not FailureKind.NOT_SENT
        if is_retryable and was_sent and error.reason in _OUTCOME_UNKNOWN_REASONS:
            self._may_be_applied = self._call.effect is not Effect.READ
        if self._may_be_applied and not self._is_idempotent and not isinstance(error, ConsistencyNotReachedError):
            # The next node may be in another region, which does not know the idempotency key.
            raise _outcome_unknown(error)
        if not is_retryable:
            raise error
        return error


def _error(node: Endpoint, outcome: Outcome) -> SojournError:
    if isinstance(outcome, Failure):
        error_type = DeadlineExceededError if outcome.kind is FailureKind.TIMED_OUT else UnavailableError
        return error_type(f"{node.authority}: {outcome.kind.value} ({outcome.detail})")
    if error := decode.response(outcome.body, decode.error):
        return error
    # A proxy generated this response, possibly after it had forwarded the request.
    message = f"{node.authority} responded with HTTP status {outcome.status} and no Sojourn error"
    is_transient = outcome.status >= 500 or outcome.status in (408, 429)
    return UnavailableError(message) if is_transient else InvalidResponseError(message)


def _outcome_unknown(cause: SojournError) -> OutcomeUnknownError:
    message = f"the write may or may not have been applied: {cause}"
    return OutcomeUnknownError(message, reason=cause.reason, code=cause.code, metadata=cause.metadata)
