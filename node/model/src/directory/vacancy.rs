//! Decides when a *vacant* record is collected: a session list without entries, or the marker of a Redis logout.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::period::PRINCIPAL_RECORD_TIME_BUCKET_MS;
use crate::session::durations::DAY_MS;
use crate::session::{Key, SessionView};

/// How long the console shows the logins that were removed from a list.
const HISTORY_RETENTION_MS: u64 = 7 * DAY_MS;

/// How long the marker of a Redis logout stays. All nodes have normally finished a daily scan well before then, so they
/// collect it simultaneously.
pub const MARKER_RETENTION_MS: u64 = 3 * DAY_MS;

/// Returns until when a vacant record is kept, or `None` for any other record.
///
/// A replica that has collected a list can get its old entries back from a peer. That is harmless, because an entry
/// does not make a session valid.
#[must_use]
pub fn vacant_until_ms(key: Key, view: &SessionView<'_>) -> Option<u64> {
    // Policies, flags and access rules are permanent, even if they are empty.
    let lifetime_ms = view.absolute_deadline_ms().saturating_sub(view.created().wall_ms());
    let may_be_vacant =
        key.is_list_shard() || key.is_global() && lifetime_ms < 3 * PRINCIPAL_RECORD_TIME_BUCKET_MS;
    if !may_be_vacant || !view.has_full_session_state() || view.has_ended() {
        return None;
    }
    let counts = view.count_entries().ok().filter(|counts| counts.live == 0)?;
    let retention_ms = if counts.removed > 0 { HISTORY_RETENTION_MS } else { MARKER_RETENTION_MS };
    Some(view.last_seen_ms().saturating_add(retention_ms))
}
