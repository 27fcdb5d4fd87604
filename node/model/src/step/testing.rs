//! Steps of made-up replicas, for tests of what is made of them.

#![allow(clippy::unwrap_used, reason = "test support")]

use super::{Command, Step, StepContext, step};
use crate::session::{
    DecodeLimits, Dot, Origin, ReplicaId, SecretHash, Session, SessionLimits, Stamp, Unread,
};

/// A write of a replica's first start.
pub fn dot(replica: u16, seq: u64) -> Dot {
    Dot { origin: Origin { replica: ReplicaId(replica), incarnation: 1 }, seq }
}

/// What a command makes of a session as the write `dot`, made at `now_ms`. It must succeed.
pub fn take(
    state: Option<Session>,
    command: &Command,
    dot: Dot,
    now_ms: u64,
    limits: &SessionLimits,
) -> Step {
    let stamp = Stamp { hlc: now_ms << 16, origin: dot.origin };
    let (shown, unread) = (SecretHash::FIRST, Unread::default());
    step(state, command, &StepContext { dot, stamp, now_ms, shown, limits, unread }).unwrap()
}

/// A fragment as it comes out of the log.
pub fn logged(fragment: &Session) -> Session {
    Session::decode(&fragment.encode(), &DecodeLimits::default()).unwrap()
}
