//! Maps Redis key names to session IDs.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sojourn_model::session::secret::has_only_session_id_characters;

/// The prefix of session IDs that are hashes of a key name.
const HASHED_ID_PREFIX: &str = "redis-key:";
/// The lengths, in bytes, that the gRPC API allows for a session ID that the client supplies.
const CLIENT_SUPPLIED_ID_LENGTHS: std::ops::RangeInclusive<usize> = 22..=256;

/// Returns whether a Redis key name can serve unchanged as a session ID, which lets gRPC clients and the CLI
/// find the key by that name. Such a name is always ASCII.
#[inline]
pub(super) fn is_usable_as_session_id(name: &[u8]) -> bool {
    // A name with the hash prefix is hashed too, so that it cannot collide with another key's hashed ID.
    CLIENT_SUPPLIED_ID_LENGTHS.contains(&name.len())
        && has_only_session_id_characters(name)
        && !name.starts_with(HASHED_ID_PREFIX.as_bytes())
}

/// Returns the session ID under which a Redis key is stored: the key name if it is a valid session ID, and
/// otherwise a hash of the name.
pub(super) fn session_id_for_key_name(name: &[u8]) -> Cow<'_, str> {
    if is_usable_as_session_id(name) {
        String::from_utf8_lossy(name)
    } else {
        derive_session_id_by_hashing(&[name]).into()
    }
}

/// Returns the ID under which data format 5 stores a version of the Redis key `name`. That format creates a
/// new record each time that a deleted or expired key is written again. `record_number` counts these records
/// from 0.
pub(super) fn session_id_in_data_format_v5(name: &[u8], record_number: u32) -> Cow<'_, str> {
    let first = session_id_for_key_name(name);
    if record_number == 0 {
        first
    } else {
        derive_session_id_by_hashing(&[first.as_bytes(), &record_number.to_be_bytes()]).into()
    }
}

fn derive_session_id_by_hashing(parts: &[&[u8]]) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    let mut id = String::with_capacity(HASHED_ID_PREFIX.len() + 43);
    id.push_str(HASHED_ID_PREFIX);
    URL_SAFE_NO_PAD.encode_string(hasher.finalize().as_bytes(), &mut id);
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_legacy_generations_have_distinct_valid_ids() {
        let long = b"sess:0123456789abcdefghijklmnopqrstuv";
        assert_eq!(session_id_for_key_name(long).as_bytes(), long);
        let imitation = session_id_for_key_name(b"a").into_owned();
        let names: [&[u8]; 6] = [long, b"a", b"", b"\xff~", &[b'x'; 300], imitation.as_bytes()];
        let ids: std::collections::BTreeSet<String> = names
            .iter()
            .flat_map(|name| {
                (0..3).map(|generation| session_id_in_data_format_v5(name, generation).into_owned())
            })
            .collect();
        assert_eq!(ids.len(), 18);
        assert!(ids.iter().all(|id| CLIENT_SUPPLIED_ID_LENGTHS.contains(&id.len())
            && has_only_session_id_characters(id.as_bytes())));
    }
}
