"""What a run records. All times are seconds since its start."""

import json
import threading
import time
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path
from typing import Any, Generic, TypeVar

T = TypeVar("T")

REGIONS = ("eu", "us", "ap")
SITES = ("express", "django", "spring")
# The other sites use Sojourn's packages.
REDIS_SITE = "spring"


class Action(StrEnum):
    # Starts an anonymous session.
    BROWSE = "browse"
    LOGIN = "login"
    READ = "read"
    # Stores the request's number as the session's note, if a user is logged in.
    WRITE = "write"
    LOGOUT = "logout"
    GLOBAL_LOGOUT = "global_logout"
    ERASE = "erase"


@dataclass(frozen=True)
class Request:
    """A browser's request, and its response."""

    number: int
    site: str
    region: str
    action: str
    sent_at: float
    # Also when a failed request was given up.
    received_at: float
    # The number of the request that got the session cookie that this one presents.
    grant: int | None = None
    # Who logs in, is logged out everywhere, or is erased.
    user: str = ""
    error: str = ""
    has_new_cookie: bool = False
    shown_user: str = ""
    shown_note: int | None = None

    @property
    def is_grant(self) -> bool:
        return self.action in (Action.BROWSE, Action.LOGIN) and self.has_new_cookie and not self.error

    @property
    def is_observation(self) -> bool:
        return self.action in (Action.READ, Action.WRITE) and not self.error

    @property
    def ends_all_sessions(self) -> bool:
        return self.action in (Action.GLOBAL_LOGOUT, Action.ERASE)


@dataclass(frozen=True)
class Event:
    """A fault or an operation."""

    name: str
    started_at: float
    ended_at: float
    region: str = ""


@dataclass(frozen=True)
class Timeouts:
    """The session timeouts of all sites."""

    idle_s: float
    absolute_s: float


class Clock:
    def __init__(self) -> None:
        self.start = time.monotonic()

    def now(self) -> float:
        return time.monotonic() - self.start

    def log(self, text: str) -> None:
        minutes, seconds = divmod(int(self.now()), 60)
        print(f"[{minutes:3}:{seconds:02}] {text}\n", end="", flush=True)


class Journal(Generic[T]):
    """A list of dataclass instances that is also a JSON Lines file, so that it survives an interrupted run."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self.entries: list[T] = []
        self._lock = threading.Lock()
        file.touch()

    def add(self, entry: Any) -> None:
        with self._lock, self.file.open("a") as lines:
            self.entries.append(entry)
            print(json.dumps(asdict(entry)), file=lines)


def read_journal(file: Path, kind: type[T]) -> list[T]:
    return [kind(**json.loads(line)) for line in file.read_text().splitlines()]
