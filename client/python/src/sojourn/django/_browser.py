"""The state that the middleware and the session store share during a request."""

from __future__ import annotations

import time
from dataclasses import dataclass, field

from ._previous import PreviousRecord

DEVICE_BYTES_MAX = 128


@dataclass(repr=False, slots=True)
class Browser:
    request_started_at: float = field(default_factory=time.monotonic)
    continued_key: str | None = None
    """The session cookie, or the key to which this request has renewed it."""
    causal_token: str | None = None
    interim_key: str | None = None
    """An anonymous session that stands in for the session cookie's, so that login forms work without replacing it."""
    device: str = ""
    is_awaiting_response: bool = False
    """Whether a new key can still reach the browser."""
    is_receiving_cookie: bool = False
    """Whether the current save is the middleware's. No other save is sure to be followed by a cookie."""
    needs_cookie_renewal: bool = False
    has_unusable_token: bool = False
    unreachable_key: str | None = None
    """The session cookie, if its session cannot be read now but may be alive."""
    was_ended_by_other_request: bool = False
    overlaps_key_change: bool = False
    uncommitted_successors: dict[str, PreviousRecord] = field(default_factory=dict)
    """This request's renewals whose database transaction is open or was rolled back, by their old keys."""
