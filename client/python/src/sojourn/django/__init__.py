"""A Django session engine: set `SESSION_ENGINE = "sojourn.django"`, and use this package's `SessionMiddleware`."""

from ._middleware import SessionMiddleware
from ._settings import get_client
from ._store import SessionStore
from ._sweep import SweepResult, sweep_previous_sessions
from ._users import aend_all_sessions, aerase_user, alist_sessions, end_all_sessions, erase_user, list_sessions

__all__ = [
    "SessionMiddleware",
    "SessionStore",
    "SweepResult",
    "aend_all_sessions",
    "aerase_user",
    "alist_sessions",
    "end_all_sessions",
    "erase_user",
    "get_client",
    "list_sessions",
    "sweep_previous_sessions",
]
