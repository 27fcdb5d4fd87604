"""Prepares the previous engine for a rollback."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from django.core.exceptions import ImproperlyConfigured

from ..errors import (
    InvalidRequestError,
    SessionGoneError,
    SessionNotFoundError,
    SojournError,
    UnsupportedRequestError,
)
from ..models import Session
from . import _admission, _endings, _keys
from ._previous import PreviousEngine, PreviousEngineError
from ._settings import get_client, get_options

# Each unknown ID costs a lookup in the other regions, and the site's requests share the nodes' limit on those.
_BATCH_SIZE = 16


@dataclass(frozen=True)
class SweepResult:
    """Counts the previous engine's sessions by outcome."""

    kept: int = 0
    deleted: int = 0
    """Sessions that have ended, and stale copies of adopted ones."""
    unverified: int = 0
    """Sessions that were kept although an unreachable replica may have ended them. Sweep again unless this is 0."""


def sweep_previous_sessions(keys: Iterable[str] | None = None) -> SweepResult:
    """Deletes the previous engine's sessions that a rollback must not revive. It adopts nothing.

    Pass all session keys if the engine cannot list them, as with `cache`.
    """
    previous = get_options().previous
    if previous is None:
        raise ImproperlyConfigured("SOJOURN: a sweep needs PREVIOUS_ENGINE")
    remaining = previous.keys() if keys is None else iter(keys)
    counts: Counter[str] = Counter()
    while batch := list(itertools.islice(remaining, _BATCH_SIZE)):
        if not all(isinstance(key, str) and _keys.is_from_django(key) for key in batch):
            raise InvalidRequestError("expected Django's session keys of 32 characters, without a cache prefix")
        for key, result in zip(batch, get_client().batch_get(map(_keys.session_id, batch)), strict=True):
            if outcome := _sweep(previous, key, result):
                counts[outcome] += 1
    return SweepResult(**counts)


def _sweep(
    previous: PreviousEngine, key: str, result: Session | SojournError
) -> Literal["kept", "deleted", "unverified"] | None:
    session = previous.load(key)
    if session is None:
        return None
    if isinstance(result, SojournError) and not _endings.has_record(result):
        try:
            if _admission.check(session, previous.store_class().serializer) is None:
                raise UnsupportedRequestError("upgrade the Sojourn nodes before a sweep")
        except SessionGoneError:
            pass
        else:
            is_certain = isinstance(result, SessionNotFoundError) and "unasked_regions" not in result.metadata
            return "kept" if is_certain else "unverified"
    if not previous.delete(key):
        raise PreviousEngineError("the previous session engine failed to delete a session")
    return "deleted"
