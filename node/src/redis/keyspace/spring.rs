//! PURE. The sets in which Spring Session's indexed repository notes what ends in which minute.
//!
//! It looks at those keys once the minute is over, because Redis may tell late that a key has expired. A node tells it
//! in time. So these sets are not kept: each request of each user would change one, in all regions.

use bytes::Bytes;

/// Whether members of a key are such notes: `expires:` and a session's id, in whatever form the
/// application writes its values.
pub(in crate::redis) fn notes_ends(key: &[u8], members: &[Bytes]) -> bool {
    const MINUTES: &[u8] = b":expirations:";
    let minute = key.iter().rposition(|byte| *byte == b':').map(|at| key.split_at(at + 1));
    let is_minute = minute.is_some_and(|(before, minute)| {
        before.ends_with(MINUTES) && !minute.is_empty() && minute.iter().all(u8::is_ascii_digit)
    });
    let is_note = |member: &Bytes| member.windows(8).any(|part| part == b"expires:");
    is_minute && members.iter().all(is_note)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_are_told_from_other_sets() {
        let note = Bytes::from_static(b"\xac\xed\0\x05t\0,expires:0b5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c");
        let notes = |key: &str, member: &Bytes| notes_ends(key.as_bytes(), std::slice::from_ref(member));
        for key in ["spring:session:expirations:1700000040000", "shop:expirations:1700000040000"] {
            assert!(notes(key, &note), "{key}");
            assert!(!notes(key, &Bytes::from_static(b"milk")), "{key}: somebody's own set");
        }
        for key in ["spring:session:expirations:", "expirations:1", "shop:expirations:1a", "shop:1", "1", ""]
        {
            assert!(!notes(key, &note), "{key}");
        }
    }
}
