//! Splits a principal's data into one record per period, so that old data expires.
//!
//! A principal has a record for each period in which it was written. A session lives for at most one period,
//! so any data about a live session is in the current or the previous record. A record expires one period
//! after its own period ends. By then, all sessions that it refers to have expired, and it is deleted like
//! any expired session.
//!
//! An open-ended session can live longer, but only if it is used in every period, and that use lists it in
//! the new record. After its principal ends it, the session can no longer be used, so it expires before the
//! logout is forgotten. A Redis key without a TTL, or a session on an absent node, needs a tombstone instead, so
//! the storage engine keeps expired records until a scan has written those.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use crate::session::limits::SESSION_TIMEOUT_MS_CEILING;
use crate::session::retention::has_unlimited_lifetime;
use crate::session::{Key, SessionView};

#[doc(hidden)]
pub use crate::compat::directory_period::*;

/// The length of each time bucket in a user's history of logins and logouts, in milliseconds. Each bucket is
/// stored as a separate record, so that old history expires.
pub const PRINCIPAL_RECORD_TIME_BUCKET_MS: u64 = SESSION_TIMEOUT_MS_CEILING;

/// A generous upper bound on how far a writer's clock can be ahead of a reader's, in milliseconds.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// The label that is hashed into the key of a principal's record, so that the key cannot collide with those
/// of other record types.
const PRINCIPAL_RECORD_KIND: &str = "principal";

/// Returns whether a session must be added again to its user's list of sessions.
///
/// The list starts empty every `PRINCIPAL_RECORD_TIME_BUCKET_MS`. A session without an absolute timeout can
/// outlive its entry, so it is added again on its first use in each new period.
pub fn must_readd_to_user_session_list(view: &SessionView<'_>, now_ms: u64) -> bool {
    view.last_seen_ms() / PRINCIPAL_RECORD_TIME_BUCKET_MS < now_ms / PRINCIPAL_RECORD_TIME_BUCKET_MS
        && has_unlimited_lifetime(view.created().wall_ms(), view.absolute_deadline_ms())
}

/// Returns the period that contains `now_ms`, and the time at which that period's records expire.
pub(super) fn period_and_record_expiry_ms(now_ms: u64) -> (u64, u64) {
    let period = now_ms / PRINCIPAL_RECORD_TIME_BUCKET_MS;
    // A record lasts until the end of the next period, so it outlives every session that logs in during this
    // one.
    (period, (period + 2).saturating_mul(PRINCIPAL_RECORD_TIME_BUCKET_MS))
}

/// Returns the periods whose records can affect a session that is live at `now_ms`, oldest first.
pub(super) fn periods_to_read(now_ms: u64) -> std::ops::RangeInclusive<u64> {
    let first = now_ms.saturating_sub(PRINCIPAL_RECORD_TIME_BUCKET_MS) / PRINCIPAL_RECORD_TIME_BUCKET_MS;
    // A writer whose clock is ahead may already be writing to the next period's record.
    let last = now_ms.saturating_add(CLOCK_SKEW_MS_MAX) / PRINCIPAL_RECORD_TIME_BUCKET_MS;
    first..=last
}

/// Returns the key of the record with a principal's global logouts, given that of its session list. Data format 7
/// stored both in the list's record.
#[doc(hidden)]
#[must_use]
pub fn logout_record_key(list_record_key: Key) -> Key {
    list_record_key.cluster_wide_companion(1)
}

/// Returns the time by which a read selects a principal's records. A read stops using a period slightly before
/// logins do. A login at a node with a faster clock would otherwise seem to have missed that period's logouts.
#[doc(hidden)]
#[must_use]
pub fn logout_check_time_ms(now_ms: u64) -> u64 {
    now_ms.saturating_add(CLOCK_SKEW_MS_MAX / 2)
}

/// Derives the storage keys of the records that store a principal's (user's) logins and logouts. A principal
/// has one record per 100-day period.
#[derive(Clone, Copy)]
pub struct PrincipalRecordLocator<'a> {
    /// The cluster secret from which record keys are derived.
    pub secret: &'a [u8; 32],
    /// The namespace that the principal belongs to.
    pub namespace: &'a str,
    /// The principal's name.
    pub principal: &'a str,
}

impl PrincipalRecordLocator<'_> {
    /// Returns the key of the principal's current record, and that record's expiry time in milliseconds since
    /// the Unix epoch. A principal (user) gets a new record every 100 days, so that old logins and logouts
    /// expire.
    #[must_use]
    pub fn current_record_key_and_expiry_ms(&self, now_ms: u64) -> (Key, u64) {
        let (period, expiry_ms) = period_and_record_expiry_ms(now_ms);
        (self.record_key_for_time_period(period), expiry_ms)
    }

    /// Returns the keys of the records to read when validating one of this user's sessions at `now_ms`,
    /// oldest first. There are several, because a user's logins and logouts are stored in one record per time
    /// period.
    pub fn record_keys(self, now_ms: u64) -> impl Iterator<Item = Key> {
        periods_to_read(now_ms).map(move |period| self.record_key_for_time_period(period))
    }

    fn record_key_for_time_period(&self, period: u64) -> Key {
        Key::derive_for_cluster_wide_record(
            self.secret,
            PRINCIPAL_RECORD_KIND,
            &[self.namespace, self.principal, itoa::Buffer::new().format(period)],
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const LOCATOR: PrincipalRecordLocator<'static> =
        PrincipalRecordLocator { secret: &[7; 32], namespace: "shop", principal: "ada" };

    proptest! {
        #[test]
        fn record_stays_readable_for_the_longest_session_lifetime(
            written_ms in 0..u64::MAX / 4, after_ms in 0..=PRINCIPAL_RECORD_TIME_BUCKET_MS, ahead_ms in 0..CLOCK_SKEW_MS_MAX,
        ) {
            let (key, ends_ms) = LOCATOR.current_record_key_and_expiry_ms(written_ms);
            prop_assert!(LOCATOR.record_keys(written_ms + after_ms).any(|known| known == key));
            prop_assert!(LOCATOR.record_keys(written_ms.saturating_sub(ahead_ms)).any(|known| known == key));
            prop_assert!(written_ms + after_ms < ends_ms);
        }
    }

    #[test]
    fn keys_differ_by_principal_and_namespace() {
        let other = PrincipalRecordLocator { principal: "bob", ..LOCATOR };
        let foreign = PrincipalRecordLocator { namespace: "bank", ..LOCATOR };
        let keys: BTreeSet<Key> = [LOCATOR, other, foreign]
            .iter()
            .map(|place| place.current_record_key_and_expiry_ms(0).0)
            .collect();
        assert_eq!(keys.len(), 3);
        assert!(LOCATOR.record_keys(PRINCIPAL_RECORD_TIME_BUCKET_MS / 2).count() <= 2);
    }
}
