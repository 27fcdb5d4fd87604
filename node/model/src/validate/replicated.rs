//! Checks the dots and timestamps in fragments and states that come from other nodes.
//!
//! Only a dot's origin may assign it, and only once. If a state referred to dots that are not assigned yet,
//! the writes that later get those dots would look already overwritten, and would be lost. This node knows
//! which of its own dots it has assigned. For other origins, it can only check that an entry does not refer
//! to later writes of its own origin.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use crate::session::{Dot, Origin, Session, SessionState};

/// The reason why a session state or change from another node is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidStateError {
    /// Session data from a peer attributes a write to this node, but this node never made that write.
    #[error("it refers to a write by this node that this node never made")]
    ForgedLocalWrite,
    /// A log entry depends on a write that the same node made later, which is impossible.
    #[error("it refers to a later write from its own origin")]
    RefersToLaterWrite,
    /// A change from another node modifies this node's contribution to a counter.
    #[error("it changes this node's share of a counter")]
    ForgedLocalCounterTotals,
}

/// The range of write IDs that this node has assigned in one partition since it started.
#[derive(Debug, Clone, Copy)]
pub struct LocallyAssignedWriteIds {
    /// This node's replica ID and current incarnation (restart number).
    pub origin: Origin,
    /// The sequence number of this node's latest write in the partition.
    pub last_seq: u64,
}

/// Validates the change (`fragment`) in a log entry from a peer. Rejects it if it refers to writes that
/// cannot have been made yet, or if it modifies this node's own contribution to a counter.
pub fn validate_fragment(
    fragment: &Session,
    entry_dot: Dot,
    local_writes: LocallyAssignedWriteIds,
) -> Result<(), InvalidStateError> {
    check_no_forged_local_writes(fragment, local_writes)?;
    let is_later_write = |dot: Dot| dot.origin == entry_dot.origin && dot.seq > entry_dot.seq;
    if has_matching_dot(fragment, is_later_write) {
        return Err(InvalidStateError::RefersToLaterWrite);
    }
    // Imports, logins and pruning replicate all content, which has the counter shares of all nodes.
    if fragment.complete || fragment.is_pruning_fragment() {
        return Ok(());
    }
    // Any other fragment may contain only its own origin's counter share.
    if entry_dot.origin == local_writes.origin {
        return Ok(());
    }
    let counters = fragment.body().into_iter().flat_map(|body| body.counters.values());
    if counters.flat_map(|counter| counter.contributions()).any(|share| share.origin == local_writes.origin) {
        return Err(InvalidStateError::ForgedLocalCounterTotals);
    }
    Ok(())
}

/// Checks a received session state for forged writes. A write is forged if its ID names this node as the
/// writer, but has a sequence number that this node has not used yet.
pub fn check_no_forged_local_writes(
    state: &Session,
    local_writes: LocallyAssignedWriteIds,
) -> Result<(), InvalidStateError> {
    let is_forged = |dot: Dot| dot.origin == local_writes.origin && dot.seq > local_writes.last_seq;
    if has_matching_dot(state, is_forged) { Err(InvalidStateError::ForgedLocalWrite) } else { Ok(()) }
}

/// Returns the highest hybrid logical clock timestamp in a full or partial session state, including the time
/// of its last use.
pub fn newest_hlc(session: &Session) -> u64 {
    let body = match &session.root {
        SessionState::Revoked(revocation) => return revocation.stamp.hlc.max(session.birth.created.hlc),
        SessionState::Live(body) => body,
    };
    let attributes = body.attributes.values().flat_map(|register| register.writes()).map(|write| write.hlc);
    let logins = body.auth.writes().iter().map(|write| write.hlc);
    let idle_timeouts = body.idle_timeout_ms.writes().iter().map(|write| write.hlc);
    let last_touch = crate::session::hlc::timestamp_from_wall_ms(body.last_seen_ms);
    let lapsed = body.lapsed.map_or(0, |lapsed| lapsed.hlc);
    let rotations = body.ids.writes().iter().flat_map(|write| {
        let cut = write.value.as_ref().and_then(|rotation| rotation.cut);
        [write.hlc, cut.map_or(0, |cut| cut.hlc)]
    });
    let replays = body.replays.attempts().iter().map(|mark| mark.hlc);
    attributes
        .chain(logins)
        .chain(idle_timeouts)
        .chain(rotations)
        .chain(replays)
        .fold(session.birth.created.hlc.max(last_touch).max(lapsed), u64::max)
}

/// Returns whether `predicate` is true for any write ID (dot) in the session.
///
/// A login also stores the write IDs of the user's earlier "log out everywhere" requests. Those IDs are
/// skipped, because they belong to another partition.
fn has_matching_dot(session: &Session, predicate: impl Fn(Dot) -> bool) -> bool {
    let body = match &session.root {
        SessionState::Revoked(revocation) => return predicate(revocation.dot()),
        SessionState::Live(body) => body,
    };
    let any_in_vector = |vector: &crate::session::VersionVector| {
        vector.dots.iter().any(|(&origin, &seq)| predicate(Dot { origin, seq }))
    };
    let attributes = body.attributes.values().flat_map(|register| register.writes());
    let mut members = body.sets.values().flat_map(|members| members.values());
    attributes.map(|write| (write.dot, &write.seen)).any(|(dot, seen)| predicate(dot) || any_in_vector(seen))
        || body
            .idle_timeout_ms
            .writes()
            .iter()
            .any(|write| predicate(write.dot) || any_in_vector(&write.seen))
        || body.ids.writes().iter().any(|write| predicate(write.dot) || any_in_vector(&write.seen))
        || body.replays.attempts().iter().any(|mark| predicate(mark.dot))
        || body.auth.writes().iter().any(|write| predicate(write.dot) || any_in_vector(&write.seen))
        || members.any(|presence| any_in_vector(&presence.all_and_unremoved_add_vectors().0))
}
