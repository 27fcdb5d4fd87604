//! PURE. Checks the dots and timestamps in a fragment or state that this node has not made.
//!
//! Only the origin of a dot may use it, and only once. If a state named dots that their origin has
//! not used yet, the writes that get these dots later would look as if they had been seen and
//! replaced, and would be lost. This node knows which of its own dots it has used. Of other origins
//! it knows only that an entry cannot name later writes of its own origin.

use crate::session::{Dot, Origin, Root, Session};

/// Why a fragment or state is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It names a write that this node has not made.
    #[error("it refers to a write by this node that this node never made")]
    OfThisNode,
    /// The fragment of an entry names a later write of the same origin.
    #[error("it refers to a later write from its own origin")]
    LaterThanItself,
    /// The fragment of another node changes this node's share of a counter.
    #[error("it changes this node's share of a counter")]
    ShareOfThisNode,
}

/// The writes that this node has made in the partition since its start.
#[derive(Debug, Clone, Copy)]
pub struct Own {
    pub origin: Origin,
    /// The number of the last one.
    pub seq: u64,
}

/// Checks the fragment of a log entry that a peer has sent.
pub fn validate_fragment(fragment: &Session, entry: Dot, own: Own) -> Result<(), Invalid> {
    validate_state(fragment, own)?;
    let later = |dot: Dot| dot.origin == entry.origin && dot.seq > entry.seq;
    if any_dot(fragment, later) {
        return Err(Invalid::LaterThanItself);
    }
    // The entry of an import has a whole state as its fragment, with the counter shares of all
    // nodes.
    if fragment.complete {
        return Ok(());
    }
    // Any other fragment has only the counter share of its own origin.
    if entry.origin == own.origin {
        return Ok(());
    }
    let counters = fragment.body().into_iter().flat_map(|body| body.counters.values());
    if counters.flat_map(|counter| counter.shares()).any(|share| share.origin == own.origin) {
        return Err(Invalid::ShareOfThisNode);
    }
    Ok(())
}

/// Checks a full state.
pub fn validate_state(state: &Session, own: Own) -> Result<(), Invalid> {
    let invented = |dot: Dot| dot.origin == own.origin && dot.seq > own.seq;
    if any_dot(state, invented) { Err(Invalid::OfThisNode) } else { Ok(()) }
}

/// The newest time in a fragment or state, as a timestamp.
pub fn newest_hlc(session: &Session) -> u64 {
    let body = match &session.root {
        Root::Revoked(revocation) => return revocation.stamp.hlc.max(session.birth.created.hlc),
        Root::Live(body) => body,
    };
    let attributes = body.attributes.values().flat_map(|register| register.writes()).map(|write| write.hlc);
    let logins = body.auth.writes().iter().map(|write| write.hlc);
    let idle_timeouts = body.idle_timeout_ms.writes().iter().map(|write| write.hlc);
    let seen = crate::session::hlc::from_wall_ms(body.last_seen_ms);
    let lapsed = body.lapsed.map_or(0, |lapsed| lapsed.hlc);
    let rotations = body.ids.writes().iter().flat_map(|write| {
        let cut = write.value.as_ref().and_then(|rotation| rotation.cut);
        [write.hlc, cut.map_or(0, |cut| cut.hlc)]
    });
    let replays = body.replays.marks().iter().map(|mark| mark.hlc);
    attributes
        .chain(logins)
        .chain(idle_timeouts)
        .chain(rotations)
        .chain(replays)
        .fold(session.birth.created.hlc.max(seen).max(lapsed), u64::max)
}

/// True if `is_such` holds for any dot of the session's partition in it. The principal epochs of a
/// login are left out: they name dots of another partition.
fn any_dot(session: &Session, is_such: impl Fn(Dot) -> bool) -> bool {
    let body = match &session.root {
        Root::Revoked(revocation) => return is_such(revocation.dot()),
        Root::Live(body) => body,
    };
    let any_of = |vector: &crate::session::VersionVector| {
        vector.dots.iter().any(|(&origin, &seq)| is_such(Dot { origin, seq }))
    };
    let attributes = body.attributes.values().flat_map(|register| register.writes());
    let mut members = body.sets.values().flat_map(|members| members.values());
    attributes.map(|write| (write.dot, &write.seen)).any(|(dot, seen)| is_such(dot) || any_of(seen))
        || body.idle_timeout_ms.writes().iter().any(|write| is_such(write.dot) || any_of(&write.seen))
        || body.ids.writes().iter().any(|write| is_such(write.dot) || any_of(&write.seen))
        || body.replays.marks().iter().any(|mark| is_such(mark.dot))
        || body.auth.writes().iter().any(|write| is_such(write.dot) || any_of(&write.seen))
        || members.any(|presence| any_of(&presence.clocks().0))
}
