//! Helpers that run steps on imaginary replicas, to build sessions and fragments for other modules' tests.

#![allow(clippy::unwrap_used, reason = "test support")]

use super::{Command, StepContext, StepOutput, step};
use crate::session::{
    DecodeLimits, Dot, Origin, ReplicaId, Session, SessionIdSecretHash, SessionLimits, Stamp,
    UndecodedSessionFieldCounts,
};

/// Returns the dot with sequence number `seq` in a replica's first incarnation.
pub fn dot(replica: u16, seq: u64) -> Dot {
    Dot { origin: Origin { replica: ReplicaId(replica), incarnation: 1 }, seq }
}

/// Applies `command` as the write `dot` at time `now_ms`, and panics if it is rejected.
pub fn run_step(
    state: Option<Session>,
    command: &Command,
    dot: Dot,
    now_ms: u64,
    limits: &SessionLimits,
) -> StepOutput {
    let stamp = Stamp { hlc: now_ms << 16, origin: dot.origin };
    let shown = SessionIdSecretHash::FOR_UNROTATED_ID;
    let unread = UndecodedSessionFieldCounts::default();
    step(state, command, &StepContext { dot, stamp, now_ms, shown, limits, unread }).unwrap()
}

/// Encodes and decodes a fragment, as writing it to the log and reading it back would.
pub fn round_trip_fragment(fragment: &Session) -> Session {
    Session::decode(&fragment.encode(), &DecodeLimits::default()).unwrap()
}
