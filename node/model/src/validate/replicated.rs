//! Checks the dots and timestamps in fragments and states that come from other nodes.
//!
//! Only a dot's origin may assign it, and only once. If a state referred to dots that are not assigned yet,
//! the writes that later get those dots would look already overwritten, and would be lost. This node knows
//! which of its own dots it has assigned. For other origins, it can only check that an entry does not refer
//! to later writes of its own origin.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use crate::session::{Dot, Origin, Root, Session};

/// The reason why a fragment or state from another node is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The state refers to a write by this node that this node never made.
    #[error("it refers to a write by this node that this node never made")]
    OfThisNode,
    /// The entry's fragment refers to a later write from the entry's own origin.
    #[error("it refers to a later write from its own origin")]
    LaterThanItself,
    /// Another node's fragment changes this node's share of a counter.
    #[error("it changes this node's share of a counter")]
    ShareOfThisNode,
}

/// The writes that this node has made in a partition since startup.
#[derive(Debug, Clone, Copy)]
pub struct Own {
    pub origin: Origin,
    /// The sequence number of this node's latest write in the partition.
    pub seq: u64,
}

/// Checks that the fragment of a peer's log entry contains no forged writes or counter shares.
pub fn validate_fragment(fragment: &Session, entry: Dot, own: Own) -> Result<(), Invalid> {
    validate_state(fragment, own)?;
    let later = |dot: Dot| dot.origin == entry.origin && dot.seq > entry.seq;
    if any_dot(fragment, later) {
        return Err(Invalid::LaterThanItself);
    }
    // An import's fragment is a complete state, which legitimately has the counter shares of all nodes.
    if fragment.complete {
        return Ok(());
    }
    // Any other fragment may contain only its own origin's counter share.
    if entry.origin == own.origin {
        return Ok(());
    }
    let counters = fragment.body().into_iter().flat_map(|body| body.counters.values());
    if counters.flat_map(|counter| counter.shares()).any(|share| share.origin == own.origin) {
        return Err(Invalid::ShareOfThisNode);
    }
    Ok(())
}

/// Checks that a state does not refer to local writes that this node never made.
pub fn validate_state(state: &Session, own: Own) -> Result<(), Invalid> {
    let invented = |dot: Dot| dot.origin == own.origin && dot.seq > own.seq;
    if any_dot(state, invented) { Err(Invalid::OfThisNode) } else { Ok(()) }
}

/// Returns the highest timestamp in a fragment or state, including the time of its last touch.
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

/// Returns whether `predicate` is true for any dot in the session. A login's principal epochs are skipped,
/// because their dots belong to another partition.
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
