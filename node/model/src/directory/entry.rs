//! An entry in a principal's session list, and its encoding.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::session::Key;

#[doc(hidden)]
pub use crate::compat::directory_entry::*;

/// One session in a principal's session list.
///
/// The encoding starts with the login time, so encoded entries sort by login time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionListEntry {
    /// The login time, in milliseconds since the Unix epoch.
    pub login_ms: u64,
    /// The session key: the hash of the namespace and session ID, under which the session is stored.
    pub key: Key,
    /// The session's absolute deadline, in milliseconds since the Unix epoch.
    pub deadline_ms: u64,
    /// The region that accepted the login.
    pub region: Arc<str>,
    /// The device name that the application supplied.
    pub device: Arc<str>,
}

impl fmt::Debug for SessionListEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The device name is user data, so it must not be logged.
        f.debug_struct("Entry")
            .field("login_ms", &self.login_ms)
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

const SESSION_LIST_ENTRY_HEADER_BYTES: usize = 8 + 16 + 8;

/// The fixed-size fields of a [`SessionListEntry`], which can be decoded without allocating.
#[derive(Clone, Copy)]
pub struct SessionListEntryHeader {
    /// The login time, in milliseconds since the Unix epoch.
    pub login_ms: u64,
    /// The session key: the hash of the namespace and session ID, under which the session is stored.
    pub session_key: Key,
    /// The time at which the session expires even if it is in use, in milliseconds since the Unix epoch.
    pub absolute_deadline_ms: u64,
}

impl SessionListEntryHeader {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (login_ms, rest) = bytes.split_first_chunk::<8>()?;
        let (key, rest) = rest.split_first_chunk::<16>()?;
        let absolute_deadline_ms = u64::from_be_bytes(*rest.first_chunk::<8>()?);
        Some(Self { login_ms: u64::from_be_bytes(*login_ms), session_key: Key(*key), absolute_deadline_ms })
    }
}

impl SessionListEntry {
    /// Encodes this entry of a user's session list. The list is stored as a set in the user's record, and the
    /// returned bytes are one member of that set.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes =
            Vec::with_capacity(SESSION_LIST_ENTRY_HEADER_BYTES + 1 + self.region.len() + self.device.len());
        bytes.extend(self.login_ms.to_be_bytes());
        bytes.extend(self.key.0);
        bytes.extend(self.deadline_ms.to_be_bytes());
        bytes.extend(self.region.as_bytes());
        bytes.push(0);
        bytes.extend(self.device.as_bytes());
        bytes.into()
    }

    /// Decodes one entry of a user's session list, which is stored as a member of a CRDT set. Returns `None`
    /// if the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let SessionListEntryHeader { login_ms, session_key, absolute_deadline_ms } =
            SessionListEntryHeader::decode(bytes)?;
        let (region, device) =
            std::str::from_utf8(bytes.get(SESSION_LIST_ENTRY_HEADER_BYTES..)?).ok()?.split_once('\0')?;
        Some(Self {
            login_ms,
            key: session_key,
            deadline_ms: absolute_deadline_ms,
            region: region.into(),
            device: device.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn entries_round_trip(
            login_ms: u64, key: [u8; 16], deadline_ms: u64, region in "[a-z0-9-]{1,12}", device in ".{0,40}",
        ) {
            let entry = SessionListEntry {
                login_ms, key: Key(key), deadline_ms, region: region.into(), device: device.into(),
            };
            prop_assert_eq!(SessionListEntry::decode(&entry.encode()), Some(entry));
        }

        #[test]
        fn fuzz_arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = SessionListEntry::decode(&bytes);
        }
    }
}
