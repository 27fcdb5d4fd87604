"""What the clients of one system have written, and which results they may therefore see."""

import math
from collections import defaultdict
from dataclasses import dataclass, field
from enum import Enum

from tests.faults.linearizability import Operation


class Absent(Enum):
    SESSION = "absent"


@dataclass
class Session:
    """One client writes versions 0, 1 and so on, and may then log out. It stops after a write fails."""

    id: str
    # The time at which each version was acknowledged.
    acknowledged_at: list[float]
    is_logout_sent: bool = False
    logged_out_at: float = math.inf

    def violation(self, result: int | Absent, as_of: float) -> str | None:
        """Judges a read that must reflect all writes that were acknowledged before `as_of`."""
        if isinstance(result, Absent):
            return None if self.is_logout_sent else "reported a live session as missing"
        if self.logged_out_at < as_of:
            return "returned a logged-out session"
        if any(time < as_of for time in self.acknowledged_at[result + 1 :]):
            return "returned a value older than an acknowledged write"
        return None


@dataclass
class Ledger:
    sessions: list[Session] = field(default_factory=list)
    # The session of each acknowledged write, oldest first.
    writes: list[Session] = field(default_factory=list)
    histories: defaultdict[str, list[Operation]] = field(default_factory=lambda: defaultdict(list))
    violations: list[str] = field(default_factory=list)
