//! Recognizes the records that decide to end sessions, so that a background task can write their tombstones.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

use super::end_marker::EndMarker;
use super::principal::{PRINCIPAL_NAME_ATTRIBUTE, USER_SESSIONS_SET_NAME};
use super::provider_index::{INDEX_ATTRIBUTE, ProviderIndex};
use crate::session::{DecodeLimits, Key, Session, SessionView};

/// The sessions that a record of the global partition may end. Policies are recognized by their keys instead.
pub enum Decision {
    /// The record is an end marker for this session.
    Session(Key),
    /// The record has this principal's global logouts.
    Principal(String),
    /// The record has a provider's logouts for the sessions in this index.
    Provider(ProviderIndex),
}

impl Decision {
    /// Reads the decision in a record, if it has one.
    #[must_use]
    pub fn from_record(record: &Session) -> Option<Self> {
        let text =
            |name: &str| std::str::from_utf8(&record.body()?.attributes.get(name)?.value()?.bytes).ok();
        (EndMarker::from_record(record).map(|marker| Self::Session(marker.session_key)))
            .or_else(|| Some(Self::Provider(ProviderIndex::from_label(text(INDEX_ATTRIBUTE)?))))
            .or_else(|| Some(Self::Principal(text(PRINCIPAL_NAME_ATTRIBUTE)?.to_owned())))
    }
}

/// Returns whether a record of the global partition is a session list. Those change with every login.
#[must_use]
pub fn is_session_list(record: &Bytes) -> bool {
    let view = SessionView::open(record, &DecodeLimits::default());
    view.and_then(|view| view.contains_any_of_named_sets(&[USER_SESSIONS_SET_NAME])).unwrap_or(false)
}
