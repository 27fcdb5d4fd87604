"""Remembers the latest causal token of recently used sessions."""

from __future__ import annotations

import threading
from collections import OrderedDict

from ._fork import ProcessLocal

SESSIONS_MAX = 10_000


def _key(session_id: str) -> str:
    # A rotation keeps the part before the tilde, so the old ID also waits for the rotation.
    return session_id.partition("~")[0]


class CausalTokens:
    def __init__(self) -> None:
        self._tokens: OrderedDict[str, str] = OrderedDict()
        self._lock = ProcessLocal(threading.Lock)

    def get(self, session_id: str) -> str:
        with self._lock.get():
            return self._tokens.get(_key(session_id), "")

    def remember(self, session_id: str, token: str, *, only_replace: str | None = None) -> None:
        """Stores a token. Reads pass the token that they sent, so a slow read never displaces a later write's token."""
        key = _key(session_id)
        with self._lock.get():
            if only_replace is None or self._tokens.get(key, only_replace) == only_replace:
                self._tokens[key] = token
                self._tokens.move_to_end(key)
            if len(self._tokens) > SESSIONS_MAX:
                self._tokens.popitem(last=False)
