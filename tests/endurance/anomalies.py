"""Finds the responses that one perfect session store would not give. It sees nothing but the browsers' requests."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from tests.endurance.history import Action, Request, Timeouts

# A node may skip a touch that extends the deadline by less than 5%.
GUARANTEED_IDLE_SHARE = 0.95


class Kind(StrEnum):
    FOREIGN_USER = "foreign user"
    FOREIGN_NOTE = "foreign note"
    UNDONE_LOGOUT = "undone logout"
    LOST_LOGIN = "lost login"


@dataclass(frozen=True)
class Anomaly:
    kind: Kind
    observation: Request
    # The request that got the observation's cookie, then the one that got the cookie that it replaced, and so on.
    lineage: Sequence[Request]
    # The writes that the response contradicts, each by itself. For a foreign note, it is the write of that note.
    writes: Sequence[Request] = ()
    # For a lost login: the other requests that have tried to end or replace one of its earlier cookies.
    rivals: Sequence[Request] = ()
    # For an undone logout: by the number of each write, the login and the touches that kept the session alive until then.
    kept_alive_by: Mapping[int, Sequence[Request]] = field(default_factory=dict)


class Sessions:
    """What the requests imply for each cookie."""

    def __init__(self, requests: Sequence[Request], timeouts: Timeouts) -> None:
        self.timeouts = timeouts
        self.by_number = {request.number: request for request in requests}
        self.replacements_and_logouts = defaultdict[int | None, list[Request]](list)
        self.global_logouts = defaultdict[tuple[str, str], list[Request]](list)
        self.touches = defaultdict[int | None, list[Request]](list)
        for request in sorted(requests, key=lambda it: it.sent_at):
            if request.action in (Action.LOGIN, Action.LOGOUT):
                self.replacements_and_logouts[request.grant].append(request)
            elif request.ends_all_sessions:
                self.global_logouts[request.site, request.user].append(request)
            elif request.action == Action.WRITE and request.shown_user:
                self.touches[request.grant].append(request)

    def lineage(self, number: int | None) -> list[Request]:
        grants = []
        while number is not None:
            grants.append(self.by_number[number])
            number = grants[-1].grant
        return grants

    def ending_attempts(self, grant: Request, before: float) -> list[Request]:
        """Includes the global logouts that precede the login, because they may reach its region after it."""
        attempts = self.replacements_and_logouts[grant.number] + self.global_logouts[grant.site, grant.user]
        return [it for it in attempts if it.sent_at < before]

    def acknowledged_endings(self, grant: Request, before: float) -> list[Request]:
        return [
            it
            for it in self.ending_attempts(grant, before)
            if grant.received_at <= it.sent_at and it.received_at <= before and not it.error
            if it.action != Action.LOGIN or it.is_grant
        ]

    def keeping_alive(self, lineage: Sequence[Request], request: Request) -> list[Request]:
        """The login and the touches, each of which puts the session's deadline after the request."""
        # A renewal keeps the absolute deadline.
        if request.received_at >= lineage[-1].sent_at + self.timeouts.absolute_s:
            return []
        idle_s = GUARANTEED_IDLE_SHARE * self.timeouts.idle_s
        uses = [lineage[0]]
        for touch in self.touches[lineage[0].number]:
            if touch.received_at <= min(request.sent_at, uses[-1].sent_at + idle_s):
                uses.append(touch)
        return [use for use in uses if request.received_at < use.sent_at + idle_s]


def find_anomalies(requests: Sequence[Request], timeouts: Timeouts) -> list[Anomaly]:
    sessions = Sessions(requests, timeouts)
    return [anomaly for it in requests if it.is_observation for anomaly in _examine(it, sessions)]


def _examine(observation: Request, sessions: Sessions) -> Iterator[Anomaly]:
    lineage = sessions.lineage(observation.grant)
    shown_user = observation.shown_user
    if shown_user and shown_user not in (grant.user for grant in lineage):
        yield Anomaly(Kind.FOREIGN_USER, observation, lineage)
        return
    if not lineage:
        return
    login = lineage[0]
    if shown_user:
        yield from _examine_note(observation, lineage, sessions)
        if endings := sessions.acknowledged_endings(login, observation.sent_at):
            uses = {ending.number: sessions.keeping_alive(lineage, ending) for ending in endings}
            yield Anomaly(Kind.UNDONE_LOGOUT, observation, lineage, endings, kept_alive_by=uses)
    if login.user and shown_user != login.user:
        yield from _examine_loss(observation, lineage, sessions)


def _examine_note(observation: Request, lineage: Sequence[Request], sessions: Sessions) -> Iterator[Anomaly]:
    if observation.shown_note is None:
        return
    write = sessions.by_number[observation.shown_note]
    writer = sessions.lineage(write.grant)
    is_own = writer and writer[-1] == lineage[-1] and (write.shown_user or writer[0].user) == observation.shown_user
    if not is_own:
        yield Anomaly(Kind.FOREIGN_NOTE, observation, lineage, [write])


def _examine_loss(observation: Request, lineage: Sequence[Request], sessions: Sessions) -> Iterator[Anomaly]:
    login = lineage[0]
    attempts = sessions.ending_attempts(login, observation.received_at)
    # A request without a response may still have been applied.
    if any(attempt.received_at > login.sent_at for attempt in attempts):
        return
    if uses := sessions.keeping_alive(lineage, observation):
        attempts += [it for grant in lineage[1:] for it in sessions.ending_attempts(grant, observation.received_at)]
        rivals = [attempt for attempt in attempts if attempt not in lineage]
        yield Anomaly(Kind.LOST_LOGIN, observation, lineage, uses, rivals)
