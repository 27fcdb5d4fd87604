//! Links the list entry of a renamed Redis key to the entry that it replaces, because a list can show both.
//!
//! The link takes the place of the device name, which a Redis key lacks, and which cannot contain a NUL byte. Only a cluster
//! that has finalized data format 13 writes it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::directory::SessionListEntry;
use sojourn_model::session::Key;

const LINK_PREFIX: char = '\0';

/// Returns what the entry of a key that was renamed from `previous` stores as its device. Under a session limit, every node
/// has the `previous_entry`.
pub(super) fn link_to(previous: Key, previous_entry: Option<&SessionListEntry>) -> String {
    let first_login = previous_entry.map(|it| format!("{:x}", first_login_ms(it))).unwrap_or_default();
    format!("{LINK_PREFIX}{:x}.{first_login}", u128::from_be_bytes(previous.0))
}

fn split_link(entry: &SessionListEntry) -> Option<(&str, &str)> {
    entry.device.strip_prefix(LINK_PREFIX)?.split_once('.')
}

pub(super) fn previous_key(entry: &SessionListEntry) -> Option<Key> {
    Some(Key(u128::from_str_radix(split_link(entry)?.0, 16).ok()?.to_be_bytes()))
}

/// Returns when the user logged in, before any rename.
pub(super) fn first_login_ms(entry: &SessionListEntry) -> u64 {
    split_link(entry).and_then(|(_, time)| u64::from_str_radix(time, 16).ok()).unwrap_or(entry.login_ms)
}

/// Returns the device name that the application supplied.
pub(crate) fn device_name(entry: &SessionListEntry) -> &str {
    if entry.device.starts_with(LINK_PREFIX) { "" } else { &entry.device }
}

/// Counts a session once, even if `entries` has it under its previous and its new name.
pub(super) fn count_sessions(entries: &[&SessionListEntry]) -> usize {
    let renamed_at_ms: BTreeMap<Key, u64> =
        entries.iter().filter_map(|it| Some((previous_key(it)?, it.login_ms))).collect();
    // A later login under the previous name is another session.
    entries.iter().filter(|it| renamed_at_ms.get(&it.key).is_none_or(|at_ms| *at_ms < it.login_ms)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: u8, login_ms: u64, device: &str) -> SessionListEntry {
        let key = Key([number; 16]);
        SessionListEntry { login_ms, key, deadline_ms: 99, region: "eu".into(), device: device.into() }
    }

    #[test]
    fn renamed_session_counts_once_unless_its_previous_name_is_used_again() {
        let first = entry(1, 10, "");
        let second = entry(2, 20, &link_to(first.key, Some(&first)));
        let third = entry(3, 20, &link_to(second.key, Some(&second)));
        assert_eq!(first_login_ms(&third), 10);
        assert_eq!(count_sessions(&[&third, &second, &first]), 1);
        assert_eq!(count_sessions(&[&entry(1, 21, ""), &second]), 2);
    }

    #[test]
    fn link_survives_encoding_and_is_no_device_name() {
        let renamed = entry(2, 20, &link_to(Key([1; 16]), None));
        assert_eq!(first_login_ms(&renamed), 20);
        let decoded = SessionListEntry::decode(&renamed.encode()).unwrap();
        assert_eq!((previous_key(&decoded), device_name(&decoded)), (Some(Key([1; 16])), ""));
        let phone = entry(1, 10, "abc");
        assert_eq!((previous_key(&phone), device_name(&phone)), (None, "abc"));
    }
}
