//! End markers, with which any node can end a session that it does not store.
//!
//! A marker is a record of its own in the global partition, so no other record can be too full for it. It names
//! the session instead of its user, so a concurrent change of user does not escape it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::Arc;

use super::Principal;
use super::period::{period_and_record_expiry_ms, periods_to_read};
use super::policy::{encode_setting, highest_setting};
use super::principal::individually_ended_sessions;
use crate::command::Changes;
use crate::session::{Key, Session};

const CREATED_UP_TO_ATTRIBUTE: &str = "created_up_to";

/// The decision to end one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndMarker {
    /// The session to end.
    pub session_key: Key,
    /// The newest creation timestamp to which the marker applies. A Redis key or an adopted ID can be reused.
    pub created_up_to_hlc: u64,
    /// The reason to store in the session's tombstone.
    pub reason: Arc<str>,
}

impl EndMarker {
    /// Returns the key of the record to write at `now_ms`, and that record's expiry time.
    #[must_use]
    pub fn current_record_key_and_expiry_ms(&self, now_ms: u64) -> (Key, u64) {
        let (period, expiry_ms) = period_and_record_expiry_ms(now_ms);
        (self.session_key.cluster_wide_companion(period), expiry_ms)
    }

    /// Returns the keys of the records that can contain a marker for the session.
    pub fn record_keys(session_key: Key, now_ms: u64) -> impl Iterator<Item = Key> {
        periods_to_read(now_ms).map(move |period| session_key.cluster_wide_companion(period))
    }

    /// Returns the changes that store the marker. The change feed reports it for `principal`.
    #[must_use]
    pub fn to_changes(&self, principal: &str) -> Changes {
        let ended = Principal::default().end_session(&self.session_key, &self.reason, 0, 0);
        let mut changes = Principal::with_principal_name(ended, principal);
        changes.set_attributes.push((CREATED_UP_TO_ATTRIBUTE.into(), encode_setting(self.created_up_to_hlc)));
        changes
    }

    /// Reads a marker, or returns `None` if the record is of another kind.
    #[must_use]
    pub fn from_record(record: &Session) -> Option<Self> {
        let body = record.body()?;
        let created_up_to_hlc = highest_setting(body, CREATED_UP_TO_ATTRIBUTE)?;
        let (session_key, reason) = individually_ended_sessions(body).into_iter().next()?;
        Some(Self { session_key, created_up_to_hlc, reason })
    }
}
