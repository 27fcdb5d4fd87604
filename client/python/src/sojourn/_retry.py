"""Deadlines, retries and failover. This module performs no I/O: it yields steps for a client to run."""

from __future__ import annotations

import os
import random
import time
from dataclasses import dataclass, field, replace
from typing import Any

from . import _decode as decode
from . import _encode as encode
from ._addresses import Addresses
from ._call import Call, Effect
from ._config import Endpoint
from ._nodes import Nodes
from ._steps import REQUEST_ID_HEADER, Attempt, Failure, FailureKind, Outcome, Pause, Reply, Steps
from .errors import (
    ConsistencyNotReachedError,
    DeadlineExceededError,
    InvalidResponseError,
    NotYetError,
    OutcomeUnknownError,
    OverloadedError,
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
_UNHEALTHY_NODE_REASONS = ("", "NOT_READY", "STORE_FAILED", "AUDIT_FAILED")
_ERROR_BY_FAILURE = {FailureKind.TIMED_OUT: DeadlineExceededError, FailureKind.MISDELIVERED: InvalidResponseError}
# Every release serves this path from memory, and it needs no grant.
_LIVENESS_PATH = "/.well-known/jwks.json"
_GATEWAY_ERROR_STATUSES = (502, 503, 504)
# Forked workers would share the state of the default generator, and all retry at the same time.
_jitter = random.SystemRandom()


@dataclass(frozen=True)
class RetrySettings:
    api_key: str = field(repr=False)
    timeout: float
    attempt_timeout: float
    retries: int
    load_balanced: bool


class RetryingRequest:
    """One request, over all of its attempts."""

    def __init__(self, call: Call[Any], nodes: Nodes, addresses: Addresses, settings: RetrySettings) -> None:
        self._call = call
        self._nodes = nodes
        self._addresses = addresses
        self._settings = settings
        self._body = encode.request_body(call.message)
        timeout = call.options.get("timeout")
        self._deadline = time.monotonic() + (settings.timeout if timeout is None else encode.seconds(timeout))
        self._is_idempotent = call.effect in (Effect.READ, Effect.IDEMPOTENT_WRITE)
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
                delay = reported.retry_after + backoff * _jitter.uniform(0.5, 1)
                if time.monotonic() + delay >= self._deadline:
                    break
                yield Pause(delay)
            nodes = self._nodes.in_order(self._call, may_probe=not self._uses_whole_timeout)
            for node in nodes:
                remaining = self._deadline - time.monotonic()
                if remaining <= 0:
                    break
                # However short the deadline is, a silent node leaves time for the next one.
                has_next = node is not nodes[-1] or (round_number == 0 and self._may_retry_behind(node))
                share = remaining / 2 if has_next else remaining
                timeout = min(self._settings.attempt_timeout * 2**round_number, share)
                outcome = yield from self._try_node(node, timeout, has_other_nodes=len(nodes) > 1)
                outcome = yield from self._await_missed_quorum(node, outcome)
                if isinstance(outcome, Reply):
                    self._nodes.observe_routes_epoch(outcome.routes_epoch)
                if isinstance(outcome, Reply) and outcome.status == 200:
                    self._nodes.record_success(node)
                    self._nodes.retry_budget.record_success()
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

    def _may_retry_behind(self, node: Endpoint) -> bool:
        """Returns whether a further round may reach another node through the same URL."""
        return self._settings.retries > 0 and (self._settings.load_balanced or self._addresses.may_have_several(node))

    def _try_node(self, node: Endpoint, timeout: float, *, has_other_nodes: bool) -> Steps[Outcome]:
        has_alternative = has_other_nodes or self._settings.load_balanced or self._may_retry_behind(node)
        is_unrepeatable = self._call.effect is Effect.UNREPEATABLE_WRITE
        # The check also replaces a keep-alive connection that the node has closed.
        needs_check = is_unrepeatable or (self._uses_whole_timeout and has_alternative)
        if needs_check and (failure := (yield from self._check_liveness(node, timeout))):
            return failure
        started = time.monotonic()
        outcome = yield from _send(self._attempt(node, timeout, needs_new_connection=False))
        is_lost = _is_connection_lost(outcome)
        is_in_time = time.monotonic() < min(started + _RESEND_WINDOW_SECONDS, self._deadline)
        is_one_node = node.is_learned or not self._settings.load_balanced
        may_resend = self._is_idempotent or (is_one_node and not is_unrepeatable)
        if not (is_lost and is_in_time and may_resend):
            return outcome
        # The node may just have closed a keep-alive connection. If it accepts a new one immediately, it has not
        # restarted, and still knows the idempotency key. A later retry would lack that assurance.
        self._may_be_applied = self._call.effect is not Effect.READ
        resend = self._attempt(node, timeout, needs_new_connection=True)
        if isinstance(outcome, Failure) and not self._is_idempotent:
            resend.required_address = outcome.address
        return (yield from _send(resend))

    def _await_missed_quorum(self, node: Endpoint, outcome: Outcome) -> Steps[Outcome]:
        """Gives the rest of the timeout to a write that has missed its quorum within the time of one attempt.

        Waiting for a silent replica's eviction can use up that time. The write is idempotent, so repeating it is safe.
        """
        if self._uses_whole_timeout or not self._call.may_resend_for_quorum or not _has_missed_quorum(outcome):
            return outcome
        remaining = self._deadline - time.monotonic()
        if remaining <= 0:
            return outcome
        repeated = yield from _send(self._attempt(node, remaining, needs_new_connection=False))
        # Any other error would hide that the write was applied.
        return repeated if isinstance(repeated, Reply) and repeated.status == 200 else outcome

    def _check_liveness(self, node: Endpoint, timeout: float) -> Steps[Failure | None]:
        """Detects a hanging node while the request can still go elsewhere."""
        attempt = self._attempt(node, timeout, needs_new_connection=False)
        check = replace(attempt, http_method="GET", path=_LIVENESS_PATH, body=b"", deadline=attempt.connect_deadline)
        outcome = yield from _send(check)
        if _is_connection_lost(outcome):
            outcome = yield from _send(replace(check, needs_new_connection=True))
        if isinstance(outcome, Reply):
            is_down = outcome.status in _GATEWAY_ERROR_STATUSES
            return Failure(FailureKind.NOT_SENT, f"HTTP status {outcome.status}") if is_down else None
        return outcome if outcome.kind is FailureKind.NOT_SENT else Failure(FailureKind.NOT_SENT, outcome.kind.value)

    def _attempt(self, node: Endpoint, timeout: float, *, needs_new_connection: bool) -> Attempt:
        now = time.monotonic()
        connect_deadline = min(now + timeout, self._deadline)
        deadline = self._deadline if self._uses_whole_timeout else connect_deadline
        node_timeout = deadline - now - min((deadline - now) / 5, _RESPONSE_MARGIN_SECONDS)
        # A fork would duplicate a counter.
        request_id = os.urandom(12).hex()
        headers = {
            "Host": node.authority,
            "Authorization": f"Bearer {self._settings.api_key}",
            "Content-Type": "application/json",
            "Connect-Protocol-Version": "1",
            "Connect-Timeout-Ms": str(max(int(node_timeout * 1000), 1)),
            REQUEST_ID_HEADER: request_id,
        }
        if node.is_learned:
            headers["Sojourn-Node"] = node.node_id
        if traceparent := self._call.options.get("traceparent"):
            headers["traceparent"] = traceparent
        path = f"/{self._call.method}"
        return Attempt(
            node, "POST", path, request_id, headers, self._body, connect_deadline, deadline, needs_new_connection
        )

    def _retryable_error(self, node: Endpoint, outcome: Outcome) -> SojournError:
        """Returns the error of a failed attempt if another attempt is safe and useful. Otherwise raises it."""
        error = _error(node, outcome)
        if error.reason in _UNHEALTHY_NODE_REASONS:
            self._nodes.record_failure(node)
        elif error.reason == "OVERLOADED":
            self._nodes.record_overload(node)
        else:
            self._nodes.record_success(node)
        if isinstance(outcome, Failure) and outcome.kind is FailureKind.MISDELIVERED:
            # A retry would hide that something on the path gives sessions to the wrong requests.
            raise error if self._call.effect is Effect.READ else _outcome_unknown(error)
        is_retryable = isinstance(error, UnavailableError)
        was_admitted = outcome.status != 429 if isinstance(outcome, Reply) else outcome.kind is not FailureKind.NOT_SENT
        if is_retryable and was_admitted and error.reason in _OUTCOME_UNKNOWN_REASONS:
            self._may_be_applied = self._call.effect is not Effect.READ
        if self._may_be_applied and not self._is_idempotent and not isinstance(error, ConsistencyNotReachedError):
            # The next node may be in another region, which does not know the idempotency key.
            raise _outcome_unknown(error)
        if not is_retryable:
            raise error
        if error.reason == "OVERLOADED" and not self._nodes.retry_budget.try_spend(self._call.method):
            raise _outcome_unknown(error) if self._may_be_applied else error
        return error


def _send(attempt: Attempt) -> Steps[Outcome]:
    outcome = yield attempt
    assert outcome is not None, "only a pause has no outcome"
    if attempt.node.is_learned and isinstance(outcome, Reply) and _is_turned_away(outcome):
        return Failure(FailureKind.NOT_SENT, f"HTTP status {outcome.status}")
    return outcome


def _is_turned_away(reply: Reply) -> bool:
    """Whether another node has the address, or the node lacks the API key. A 401 with an epoch came after admission."""
    return reply.status == 421 or (reply.status == 401 and reply.routes_epoch is None)


def _has_missed_quorum(outcome: Outcome) -> bool:
    if isinstance(outcome, Failure) or outcome.status == 200:
        return False
    return isinstance(decode.response(outcome.body, decode.error), ConsistencyNotReachedError)


def _is_connection_lost(outcome: Outcome) -> bool:
    return isinstance(outcome, Failure) and outcome.kind is FailureKind.CONNECTION_LOST


def _error(node: Endpoint, outcome: Outcome) -> SojournError:
    if isinstance(outcome, Failure):
        error_type = _ERROR_BY_FAILURE.get(outcome.kind, UnavailableError)
        return error_type(f"{node.authority}: {outcome.kind.value} ({outcome.detail})")
    if error := decode.response(outcome.body, decode.error):
        return error
    # A proxy generated this response, possibly after it had forwarded the request.
    message = f"{node.authority} responded with HTTP status {outcome.status} and no Sojourn error"
    if outcome.status == 429:
        return OverloadedError(message)
    is_transient = outcome.status >= 500 or outcome.status == 408
    return UnavailableError(message) if is_transient else InvalidResponseError(message)


def _outcome_unknown(cause: SojournError) -> OutcomeUnknownError:
    message = f"the write may or may not have been applied: {cause}"
    return OutcomeUnknownError(message, reason=cause.reason, code=cause.code, metadata=cause.metadata)
