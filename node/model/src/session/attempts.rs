//! Determines from a record whether an earlier attempt of an overwrite may have reached it.
//!
//! A client that marks its attempts lets the first one skip the coordination with other replicas. The causal token of
//! its read shows which writes preceded all attempts.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::{Dot, Register, Session, VersionVector};
use crate::command::Changes;

/// Starts the idempotency key of a request that no node can have applied yet.
pub const FIRST_ATTEMPT_PREFIX: &[u8] = b"sojourn-first:";
/// Replaces [`FIRST_ATTEMPT_PREFIX`] once an attempt has had an unknown outcome.
pub const RETRY_PREFIX: &[u8] = b"sojourn-retry:";

/// Returns the part of an idempotency key that all attempts share.
#[must_use]
pub fn strip_attempt_prefix(key: &[u8]) -> &[u8] {
    key.strip_prefix(FIRST_ATTEMPT_PREFIX).or_else(|| key.strip_prefix(RETRY_PREFIX)).unwrap_or(key)
}

/// What has happened to the attributes of an overwrite since the client's read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributesSinceRead {
    /// No attempt has arrived, and none can undo another write.
    Unchanged,
    /// They are as the overwrite would leave them.
    AsRequested,
    /// Another request may have overwritten an attempt.
    Changed,
}

/// `precedes_read` returns whether a write is older than the client's read.
pub fn compare_attributes(
    session: &Session,
    changes: &Changes,
    precedes_read: impl Fn(Dot) -> bool,
) -> AttributesSinceRead {
    // A write to an ended session is rejected.
    let Some(body) = session.body() else { return AttributesSinceRead::Unchanged };
    let is_old = |writes: VersionVector| {
        writes.dots.into_iter().all(|(origin, seq)| precedes_read(Dot { origin, seq }))
    };
    let set = changes.set_attributes.iter().map(|(name, value)| (name, Some(value)));
    let mut requested = set.chain(changes.remove_attributes.iter().map(|name| (name, None)));
    // A missing attribute may have been set, removed and pruned since.
    let last_writes = |name| body.attributes.get(name).map(Register::clock).or_else(|| body.floor());
    if requested.clone().all(|(name, _)| last_writes(name).is_none_or(is_old)) {
        AttributesSinceRead::Unchanged
    } else if requested.all(|(name, value)| body.attributes.get(name).and_then(Register::value) == value) {
        AttributesSinceRead::AsRequested
    } else {
        AttributesSinceRead::Changed
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::{Command, Create, Update};
    use crate::session::{SessionLimits, Value, ValueKind};
    use crate::step::testing::{dot, run_step};

    fn set(name: &str, text: &'static str) -> Changes {
        let value = Value { kind: ValueKind::Text, bytes: Bytes::from_static(text.as_bytes()) };
        Changes { set_attributes: vec![(name.into(), value)], ..Changes::default() }
    }

    #[test]
    fn only_later_writes_to_the_same_attributes_count() {
        let compare_after = |later_writes: Vec<Changes>, is_pruned: bool| {
            let limits = SessionLimits::default();
            let create = Create {
                namespace: "web".into(),
                idle_timeout_ms: 60_000,
                absolute_timeout_ms: 60_000,
                changes: set("cart", "read"),
            };
            let mut session = run_step(None, &Command::Create(create), dot(1, 1), 1_000, &limits).state;
            for (seq, changes) in (1..).zip(later_writes) {
                let update = Command::Update(Update { changes, ..Update::default() });
                session = run_step(Some(session), &update, dot(2, seq), 1_000 + seq, &limits).state;
            }
            session.prune(|_| is_pruned);
            compare_attributes(&session, &set("cart", "saved"), |write| write == dot(1, 1))
        };
        let remove = || Changes { remove_attributes: vec!["cart".into()], ..Changes::default() };
        assert_eq!(compare_after(vec![set("theme", "dark")], false), AttributesSinceRead::Unchanged);
        assert_eq!(compare_after(vec![set("cart", "saved")], false), AttributesSinceRead::AsRequested);
        assert_eq!(
            compare_after(vec![set("cart", "saved"), set("cart", "read")], false),
            AttributesSinceRead::Changed
        );
        assert_eq!(compare_after(vec![set("cart", "saved"), remove()], true), AttributesSinceRead::Changed);
    }
}
