//! Names the principal in the log entry that ends a session (data format 12).
//!
//! The change feed must report whose session has ended, but a tombstone must not keep the name. The name therefore
//! precedes the fragment, and decoding drops it.
//!
//! ```text
//! ending = version:4 0:3 revoked:1, length principal, record
//! ```

use bytes::Bytes;

use super::header::{REVOKED_FLAG, is_revocation};
use crate::session::varint::{read_varint, write_varint};

/// No record has this version. The prefix repeats the revoked flag, by which replication sets priorities.
const PREFIX_FLAGS: u8 = 0xf0;

/// Unstable. Prefixes the encoded `fragment` that ends a session with its principal, which is empty if it had none.
#[doc(hidden)]
#[must_use]
pub fn with_ended_principal(fragment: &[u8], principal: &str) -> Bytes {
    let mut out = Vec::with_capacity(fragment.len() + principal.len() + 3);
    out.push(prefix_flags(fragment));
    write_varint(&mut out, principal.len() as u64);
    out.extend_from_slice(principal.as_bytes());
    out.extend_from_slice(fragment);
    out.into()
}

/// Unstable. Reverses [`with_ended_principal`]. Returns `None` if `entry` has no valid prefix.
#[doc(hidden)]
#[must_use]
pub fn split_ended_principal(entry: &Bytes) -> Option<(&str, Bytes)> {
    let (flags, mut rest) =
        entry.split_first().filter(|(flags, _)| **flags & !REVOKED_FLAG == PREFIX_FLAGS)?;
    let length = usize::try_from(read_varint(&mut rest).ok()?).ok()?;
    let principal = str::from_utf8(rest.split_off(..length)?).ok()?;
    (*flags == prefix_flags(rest)).then(|| (principal, entry.slice_ref(rest)))
}

fn prefix_flags(fragment: &[u8]) -> u8 {
    if is_revocation(fragment) { PREFIX_FLAGS | REVOKED_FLAG } else { PREFIX_FLAGS }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn prefix_round_trips_and_keeps_the_priority(fragment: Vec<u8>, principal: String) {
            let entry = with_ended_principal(&fragment, &principal);
            prop_assert_eq!(is_revocation(&entry), is_revocation(&fragment));
            prop_assert_eq!(split_ended_principal(&entry), Some((&*principal, fragment.into())));
        }

        #[test]
        fn fuzz_accepted_prefix_is_canonical(flags in 0xf0u8..0xf3, length in 0u8..4, rest: Vec<u8>) {
            let entry = Bytes::from([&[flags, length], &rest[..]].concat());
            if let Some((principal, fragment)) = split_ended_principal(&entry) {
                prop_assert_eq!(&with_ended_principal(&fragment, principal), &entry);
            }
        }
    }
}
