//! The log entries of staged writes (data format 13).
//!
//! A staged write gets its dot before its commit is decided, and is logged afterward, possibly by other nodes. An entry
//! without a fragment *reserves* that dot, so that an abort leaves no gap. The entries that publish the write have
//! their own dots, and name the reserved one in a prefix that decoding drops.
//!
//! ```text
//! reservation = version:4 0:4, 0
//! staged      = version:4 0:3 revoked:1, replica, incarnation, seq, (ending | record)
//! ```

use bytes::Bytes;

use super::header::{REVOKED_FLAG, prefix_flags};
use crate::session::varint::{read_varint, write_varint};
use crate::session::{Dot, Origin, ReplicaId};

/// No record has this version.
const PREFIX_FLAGS: u8 = 0xe0;

/// The content of a log entry that only reserves its dot. No node has the replica ID 0.
pub const DOT_RESERVATION: &[u8] = &[PREFIX_FLAGS, 0];

/// Returns the log entry that publishes the write with the reserved dot `dot`.
#[must_use]
pub fn prepend_reserved_dot(Dot { origin, seq }: Dot, fragment: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(fragment.len() + 16);
    out.push(prefix_flags(PREFIX_FLAGS, fragment));
    for number in [origin.replica.0.into(), origin.incarnation.into(), seq] {
        write_varint(&mut out, number);
    }
    out.extend_from_slice(fragment);
    out.into()
}

/// Reverses [`prepend_reserved_dot`]. Returns `None` if `entry` has no valid prefix.
#[must_use]
pub fn split_reserved_dot(entry: &Bytes) -> Option<(Dot, Bytes)> {
    let (flags, mut rest) =
        entry.split_first().filter(|(flags, _)| **flags & !REVOKED_FLAG == PREFIX_FLAGS)?;
    let replica = ReplicaId(read_varint(&mut rest).ok()?.try_into().ok()?);
    let incarnation = read_varint(&mut rest).ok()?.try_into().ok()?;
    let dot = Dot { origin: Origin { replica, incarnation }, seq: read_varint(&mut rest).ok()? };
    (*flags == prefix_flags(PREFIX_FLAGS, rest)).then(|| (dot, entry.slice_ref(rest)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::session::codec::header::is_revocation;

    proptest! {
        #[test]
        fn prefix_round_trips_and_keeps_the_priority(fragment: Vec<u8>, replica: u16, incarnation: u32, seq: u64) {
            let dot = Dot { origin: Origin { replica: ReplicaId(replica), incarnation }, seq };
            let entry = prepend_reserved_dot(dot, &fragment);
            prop_assert_eq!(is_revocation(&entry), is_revocation(&fragment));
            prop_assert_eq!(split_reserved_dot(&entry), Some((dot, fragment.into())));
        }

        #[test]
        fn fuzz_split_never_panics(is_revoked: bool, rest: Vec<u8>) {
            let entry = Bytes::from([&[PREFIX_FLAGS | u8::from(is_revoked)], &rest[..]].concat());
            if let Some((_, fragment)) = split_reserved_dot(&entry) {
                prop_assert!(entry.ends_with(&fragment));
            }
        }
    }

    #[test]
    fn reservation_is_neither_a_write_nor_urgent() {
        assert_eq!(split_reserved_dot(&Bytes::from_static(DOT_RESERVATION)), None);
        assert!(!is_revocation(DOT_RESERVATION));
    }
}
