//! Maps Redis key names to session IDs.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sojourn_model::session::secret::has_id_characters;

/// The prefix of session IDs that are hashes of a key name.
const HASHED: &str = "redis-key:";
/// The allowed lengths of an adopted ID in the gRPC API, in bytes.
const ID_BYTES: std::ops::RangeInclusive<usize> = 22..=256;

/// Returns whether a key name is used unchanged as the session ID, which lets gRPC clients and the CLI find
/// the key. Such a name is ASCII.
#[inline]
pub(super) fn is_own_id(name: &[u8]) -> bool {
    // A name with the hash prefix is hashed too, so that it cannot collide with another key's hashed ID.
    ID_BYTES.contains(&name.len()) && has_id_characters(name) && !name.starts_with(HASHED.as_bytes())
}

/// Returns the session ID of a key's base record: the name itself if possible, and otherwise its hash.
pub(super) fn first_id(name: &[u8]) -> Cow<'_, str> {
    if is_own_id(name) { String::from_utf8_lossy(name) } else { hashed(&[name]).into() }
}

/// Returns the session ID of a legacy generation. Format 5 stored each reuse of a key as a separate session,
/// numbered from 0.
pub(super) fn id_of_life(name: &[u8], life: u32) -> Cow<'_, str> {
    let first = first_id(name);
    if life == 0 { first } else { hashed(&[first.as_bytes(), &life.to_be_bytes()]).into() }
}

fn hashed(parts: &[&[u8]]) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    let mut id = String::with_capacity(HASHED.len() + 43);
    id.push_str(HASHED);
    URL_SAFE_NO_PAD.encode_string(hasher.finalize().as_bytes(), &mut id);
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_keys_and_lives_have_different_valid_ids() {
        let long = b"sess:0123456789abcdefghijklmnopqrstuv";
        assert_eq!(first_id(long).as_bytes(), long);
        let imitation = first_id(b"a").into_owned();
        let names: [&[u8]; 6] = [long, b"a", b"", b"\xff~", &[b'x'; 300], imitation.as_bytes()];
        let ids: std::collections::BTreeSet<String> =
            names.iter().flat_map(|name| (0..3).map(|life| id_of_life(name, life).into_owned())).collect();
        assert_eq!(ids.len(), 18);
        assert!(ids.iter().all(|id| ID_BYTES.contains(&id.len()) && has_id_characters(id.as_bytes())));
    }
}
