//! Finds common key prefixes whose keys look like sessions, but have no logout rule to protect them against
//! stale writes.
//!
//! The keys that consist of the same prefix and one generated ID form a *key family*. Only prefixes are
//! stored, and never any part of an ID.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::id_format::{contains_subslice, is_base64url, is_uuid};

/// The maximum number of Redis key prefixes for which a count of created keys is kept. This bounds the memory
/// needed to find the most common prefixes.
const TRACKED_KEY_PREFIXES_MAX: usize = 64;
/// The maximum number of key prefixes that appear in the metric for unprotected sessions. That metric lists
/// prefixes whose keys look like sessions, but which a stale write could bring back after a logout.
const REPORTED_KEY_PREFIXES_MAX: usize = 8;
/// The minimum number of keys that must have been created with a prefix before the metrics report that
/// prefix.
const KEY_COUNT_FOR_PREFIX_METRIC_MIN: u64 = 100;
/// A key prefix is reported only if at least one in this many counted keys has it. This filters out false
/// prefixes, which arise when the start of a random ID happens to look like a word.
const IGNORE_PREFIXES_RARER_THAN_ONE_IN: u64 = 1000;
const KEY_PREFIX_LEN_MAX: usize = 64;
const RANDOM_SESSION_ID_LEN_MIN: usize = 16;
const RANDOM_SESSION_ID_LEN_MAX: usize = 256;
/// Words in a prefix which indicate that a key is not a session, even though it ends with a generated ID.
const NON_SESSION_WORDS: [&[u8]; 6] = [b"lock", b"mutex", b"limit", b"throttle", b":expires:", b":index:"];

/// Counts newly created keys by prefix, to find the most common prefixes in bounded memory (the Misra-Gries
/// algorithm). The counts are exact for up to `TRACKED_KEY_PREFIXES_MAX` distinct prefixes, and are lower
/// bounds beyond that.
#[derive(Debug, Default)]
pub(crate) struct KeyPrefixCounter {
    key_count_by_prefix: BTreeMap<String, u64>,
    total_key_count: u64,
    /// Whether any created key only caches a session, which no logout rule can protect.
    pub(crate) has_cached_sessions: bool,
}

impl KeyPrefixCounter {
    /// Counts a newly created Redis key under its name prefix, if the name looks like that of a session. Call
    /// this only for keys that a stale write could recreate after a logout.
    pub(crate) fn record_created_key(&mut self, name: &[u8]) {
        let Some(prefix) = prefix_of_session_like_key(name) else { return };
        self.total_key_count += 1;
        if let Some(count) = self.key_count_by_prefix.get_mut(prefix) {
            *count += 1;
        } else if self.key_count_by_prefix.len() < TRACKED_KEY_PREFIXES_MAX {
            self.key_count_by_prefix.insert(prefix.to_owned(), 1);
        } else {
            // The table is full, so decrement every count instead (Misra-Gries). Rare prefixes drop out, and
            // frequent ones remain.
            self.key_count_by_prefix.retain(|_, count| {
                *count -= 1;
                *count > 0
            });
        }
    }

    /// Returns the most common key prefixes with their key counts, in descending order of count. The prefix
    /// is empty for keys that consist only of an ID.
    pub(crate) fn most_common_prefixes(&self) -> Vec<(String, u64)> {
        let threshold =
            KEY_COUNT_FOR_PREFIX_METRIC_MIN.max(self.total_key_count / IGNORE_PREFIXES_RARER_THAN_ONE_IN);
        let large = self.key_count_by_prefix.iter().filter(|(_, count)| **count >= threshold);
        let mut families: Vec<_> = large.map(|(prefix, count)| (prefix.clone(), *count)).collect();
        families.sort_by_key(|(_, count)| Reverse(*count));
        families.truncate(REPORTED_KEY_PREFIXES_MAX);
        families
    }
}

/// Returns the part of a key name that precedes its generated ID, or `None` if the name does not look like a
/// session key. A session key ends with a generated ID, contains no other ID, and has no word such as `lock`
/// that suggests another use.
fn prefix_of_session_like_key(name: &[u8]) -> Option<&str> {
    if name.len() > KEY_PREFIX_LEN_MAX + RANDOM_SESSION_ID_LEN_MAX {
        return None;
    }
    let mut segments = name.rsplit(|byte| !is_base64url(byte));
    let id = extract_id_from_key_segment(segments.next()?);
    let prefix = &name[..name.len() - id.len()];
    let is_family = id.len() >= RANDOM_SESSION_ID_LEN_MIN
        && prefix.len() <= KEY_PREFIX_LEN_MAX
        && prefix.iter().all(u8::is_ascii_graphic)
        && segments.all(|segment| extract_id_from_key_segment(segment).len() < RANDOM_SESSION_ID_LEN_MIN)
        && !looks_like_non_session_key(prefix, id);
    std::str::from_utf8(prefix).ok().filter(|_| is_family)
}

fn looks_like_non_session_key(prefix: &[u8], id: &[u8]) -> bool {
    let mut buffer = [0; KEY_PREFIX_LEN_MAX];
    let lowercase = &mut buffer[..prefix.len()];
    lowercase.copy_from_slice(prefix);
    lowercase.make_ascii_lowercase();
    let has_lock_suffix = id.last_chunk::<4>().is_some_and(|end| end.eq_ignore_ascii_case(b"lock"));
    has_lock_suffix || NON_SESSION_WORDS.iter().any(|word| contains_subslice(lowercase, word))
}

/// Returns the generated ID in a segment of a key name, by removing leading words such as `_oauth2_proxy-`.
/// Simply splitting at `_` and `-` would not work, because IDs can contain those characters too.
fn extract_id_from_key_segment(mut segment: &[u8]) -> &[u8] {
    while !is_uuid(segment) {
        let separator = segment.iter().skip(1).position(|byte| matches!(byte, b'_' | b'-'));
        let Some((word, rest)) = separator.map(|index| segment.split_at(index + 1)) else { break };
        if !looks_like_word(word.strip_prefix(b"_").unwrap_or(word)) {
            break;
        }
        segment = &rest[1..];
    }
    segment
}

/// Returns whether `text` looks like a word instead of part of an ID. A word has at least two letters, is
/// lowercase, uppercase or capitalized, may end with one digit, and is not a hexadecimal number.
fn looks_like_word(text: &[u8]) -> bool {
    let letters = match text {
        [letters @ .., b'0'..=b'9'] => letters,
        _ => text,
    };
    let [first, rest @ ..] = letters else { return false };
    let is_one_case = rest.iter().all(u8::is_ascii_lowercase) || letters.iter().all(u8::is_ascii_uppercase);
    first.is_ascii_alphabetic()
        && !rest.is_empty()
        && is_one_case
        && !letters.iter().all(u8::is_ascii_hexdigit)
}

#[cfg(test)]
mod tests;
