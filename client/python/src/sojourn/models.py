"""The values that requests take and return. Their `repr` omits session IDs, tokens and session content."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Literal, TypeAlias

Duration: TypeAlias = float | timedelta
"""A number of seconds, or a `timedelta`."""
Consistency: TypeAlias = Literal["local_one", "local_quorum", "each_quorum", "all"]
Durability: TypeAlias = Literal["buffered", "synced"]
Wait: TypeAlias = Literal["all"] | list[str] | tuple[str, ...]
"""The regions that must apply a revocation before the node responds."""
ErasureStage: TypeAlias = Literal["pending", "logged_out", "erased", "purged"]
"""Each stage includes the previous ones. `erased` covers the records, and `purged` also the logs and data files."""


@dataclass(frozen=True)
class RawValue:
    """An attribute value exactly as it is stored. The content of the kind `data` is base64."""

    kind: Literal["json", "text", "data"]
    content: str = field(repr=False)


@dataclass(frozen=True)
class Login:
    """Who is authenticated in a session, and how. In a request, `authenticated_at` defaults to the current time."""

    principal: str
    level: int = 1
    methods: Sequence[str] = ()
    roles: Sequence[str] = ()
    authenticated_at: datetime | None = None
    csrf_secret: bytes = field(default=b"", repr=False)


@dataclass(frozen=True, kw_only=True)
class Session:
    """A snapshot of a session. Changing it does not change the stored session."""

    id: str = field(repr=False)
    namespace: str
    attributes: dict[str, Any] = field(repr=False)
    raw_attributes: Mapping[str, RawValue] = field(repr=False)
    counters: Mapping[str, int] = field(repr=False)
    sets: Mapping[str, frozenset[bytes]] = field(repr=False)
    login: Login | None
    created_at: datetime
    last_seen_at: datetime
    expires_at: datetime
    absolute_deadline: datetime
    rotated_at: datetime | None
    idle_timeout: timedelta
    feed_key: bytes
    causal_token: str = field(repr=False)
    id_replaced: bool
    """Whether the ID was rotated, and is valid only until its grace period ends."""
    revocation_lag: Mapping[str, timedelta | None]
    """The lag of each region, or `None` where it is unknown. Empty unless the read asked for it."""


@dataclass(frozen=True)
class Touched:
    """The result of `touch`."""

    expires_at: datetime
    causal_token: str = field(repr=False)


@dataclass(frozen=True)
class RegionReceipt:
    """The status of a revocation in one region."""

    applied: bool
    replicas_applied: int
    replicas: int


@dataclass(frozen=True)
class Receipt:
    """Which regions are known to have applied a revocation."""

    regions: Mapping[str, RegionReceipt]
    token: str = field(repr=False)
    sessions_ended: int | None = field(default=None, compare=False)
    """How many known sessions `end_all_sessions` has ended. `None` for other requests, and from older nodes."""

    @property
    def pending_regions(self) -> list[str]:
        """The regions that have not confirmed the revocation."""
        return [name for name, region in self.regions.items() if not region.applied]


@dataclass(frozen=True)
class Revocation:
    """The result of `revoke`. The time and the reason are those of the session's earliest revocation."""

    revoked_at: datetime
    reason: str
    receipt: Receipt
    causal_token: str = field(repr=False)


@dataclass(frozen=True)
class RegionErasure:
    """The progress of an erasure in one region."""

    stage: ErasureStage
    nodes: int
    waiting_for: Sequence[str]
    """The nodes that have not reached the next stage."""


@dataclass(frozen=True, kw_only=True)
class ErasureReceipt:
    """How far an erasure has progressed. It does not name the principal."""

    stage: ErasureStage
    """The lowest stage of all regions."""
    regions: Mapping[str, RegionErasure]
    erased_at: datetime
    token: str = field(repr=False)
    """Pass it to `erasure_receipt`, in any region, to check again."""
    sessions_ended: int | None = field(default=None, compare=False)
    """How many known sessions `erase_principal` has ended. `None` from `erasure_receipt`."""


@dataclass(frozen=True, kw_only=True)
class SessionSummary:
    """One of a principal's sessions. `created_at` and `last_seen_at` are `None` if no replica was reachable."""

    ref: str
    """A reference for `end_session`. It cannot be used as a session ID."""
    login_at: datetime
    created_at: datetime | None
    last_seen_at: datetime | None
    absolute_deadline: datetime
    region: str
    device: str
    level: int


@dataclass(frozen=True, kw_only=True)
class Policy:
    """A namespace's timeouts, limits and defaults. A setting that is `None` follows the node's configuration."""

    idle_timeout: Duration | None = None
    absolute_timeout: Duration | None = None
    attributes_max: int | None = None
    value_bytes_max: int | None = None
    session_bytes_max: int | None = None
    sessions_max: int | None = None
    refuse_beyond_sessions_max: bool | None = None
    adopted_ids_allowed: bool | None = None
    tighten_at_once: bool | None = None
    write_consistency: Consistency | None = None
    read_consistency: Consistency | None = None
    durability: Durability | None = None
    token_claims: Sequence[str] | None = None
    """The attributes that become token claims. `None` leaves them unchanged."""
    version: int = 0


@dataclass(frozen=True)
class PolicyPage:
    """One page of policies by namespace. `next_page_token` is empty on the last page."""

    policies: Mapping[str, Policy]
    next_page_token: str


@dataclass(frozen=True)
class KeySet:
    """What a service needs to verify access tokens: a JSON Web Key Set, and the expected `iss` claim."""

    jwks: dict[str, Any]
    issuer: str


@dataclass(frozen=True)
class AccessToken:
    """A signed JWT. After `refresh_token`, `session_id` is the session's new ID."""

    token: str = field(repr=False)
    expires_at: datetime
    session_id: str = field(repr=False)
    causal_token: str = field(repr=False)
