"""Applies the numbered exceptions of docs/reference/guarantees.md. The times of the faults confine each excuse."""

from collections.abc import Sequence
from enum import StrEnum

from tests.endurance.anomalies import Anomaly, Kind
from tests.endurance.history import REDIS_SITE, Action, Event, Request

# A bad node may affect its region for this long.
LOCAL_LAG_S = 2
# The guarantees bound neither of these. A run counts a write that takes longer as lost.
REMOTE_LAG_S = 5
CATCH_UP_S = 20
# A node that is killed may be the only one with the writes of this period.
UNREPLICATED_S = 0.5

PARTITION = "region_partition"
REGION_STRESS = ("overload", "region_disk_stall")
KILL = "kill"
NODE_FAULTS = (KILL, "freeze", "node_partition", "disk_stall")


class Excuse(StrEnum):
    IN_FLIGHT = "exception 1, the write was in flight"
    DELAYED = "exception 1, a fault delayed the write"
    GLOBAL_LOGOUT = "exception 1, an earlier global logout arrived after the login"
    CRASH = "exception 3, the write's node may have been killed with it"
    CARRIED_OVER = "exception 8, Spring keeps the attributes at a change of user"
    RIVAL = "exception 9, a concurrent request ended or replaced the previous cookie"
    UNREACHABLE = "exception 10, Spring could not reach the session to end it"


def find_excuse(anomaly: Anomaly, faults: Sequence[Event]) -> Excuse | None:
    """`faults` are ordered by their start."""
    match anomaly.kind:
        case Kind.FOREIGN_USER:
            return None
        case Kind.FOREIGN_NOTE:
            is_inherited = anomaly.writes[0].grant in {grant.number for grant in anomaly.lineage}
            return Excuse.CARRIED_OVER if anomaly.observation.site == REDIS_SITE and is_inherited else None
    excuses = [_excuse_write(write, anomaly, faults) for write in anomaly.writes]
    return excuses[0] if all(excuses) else _excuse_ending(anomaly, faults)


def _excuse_write(write: Request, anomaly: Anomaly, faults: Sequence[Event]) -> Excuse | None:
    """Why the observation may lack the effect of this write."""
    if _may_lack(anomaly.observation, write, ()):
        return Excuse.IN_FLIGHT
    if _may_lack(anomaly.observation, write, faults):
        return Excuse.DELAYED
    if not _is_redis_command(write):
        return Excuse.CRASH if any(_may_destroy(fault, write) for fault in faults) else None
    uses = anomaly.kept_alive_by.get(write.number)
    return Excuse.UNREACHABLE if uses and all(_may_lack(write, use, faults) for use in uses) else None


def _excuse_ending(anomaly: Anomaly, faults: Sequence[Event]) -> Excuse | None:
    """Why the session may have ended, although nobody has ended it since the login."""
    login = anomaly.lineage[0]
    if anomaly.observation.shown_user:
        return None
    for rival in anomaly.rivals:
        if _may_lack(login, rival, faults) and _may_lack(rival, login, faults):
            return Excuse.GLOBAL_LOGOUT if rival.ends_all_sessions and rival.user == login.user else Excuse.RIVAL
    return None


def _is_redis_command(write: Request) -> bool:
    return write.site == REDIS_SITE and not write.ends_all_sessions


def _may_destroy(fault: Event, write: Request) -> bool:
    # A second replica has a new ID before the response.
    if fault.name != KILL or fault.region != write.region or write.action == Action.LOGIN:
        return False
    return write.sent_at - UNREPLICATED_S <= fault.started_at <= write.received_at + UNREPLICATED_S


def _may_lack(request: Request, write: Request, faults: Sequence[Event]) -> bool:
    """Whether the write may not have reached the replica that served the request."""
    is_local = request.region == write.region
    # A region behaves like one Redis server.
    if is_local and _is_redis_command(write) and not write.error:
        return request.sent_at < write.received_at
    arrives_by = write.received_at + (LOCAL_LAG_S if is_local else REMOTE_LAG_S)
    for fault in faults:
        if fault.started_at <= arrives_by < fault.ended_at + CATCH_UP_S and _delays(fault, write, request.region):
            arrives_by = fault.ended_at + CATCH_UP_S
    return request.sent_at < arrives_by


def _delays(fault: Event, write: Request, destination: str) -> bool:
    if fault.name == PARTITION:
        return (write.region == fault.region) != (destination == fault.region)
    if fault.name in REGION_STRESS:
        return fault.region in (write.region, destination)
    # The bad node holds back only what it acknowledged before it stopped serving, or never acknowledged.
    may_be_on_bad_node = write.sent_at <= fault.started_at + LOCAL_LAG_S or bool(write.error)
    return fault.name in NODE_FAULTS and fault.region == write.region and may_be_on_bad_node
