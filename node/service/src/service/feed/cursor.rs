//! Encodes and decodes change feed cursors, which record a client's position in one partition.
//!
//! A cursor contains, in order:
//!
//! - The format version (1 byte).
//! - The expiry frontier: a time in milliseconds (varint), and the key of the last session that was reported
//!   as expired (16 bytes). The key cannot be used as a session ID.
//! - In version 2 only, the floors of retired origins, as a length-prefixed causal token.
//! - The version vector of the delivered writes, as a causal token.

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::feed::{ChangeFeedReaderProgress, ExpiryEventPosition};
use sojourn_model::session::varint::{read_varint, write_varint};
use sojourn_model::session::{Key, Partition, RetiredOrigins};
use sojourn_proto::feed::v1 as pb;

use crate::coordinator::CausalToken;

/// Version 1 of the change feed cursor's encoding. It records which session expiry events were delivered, and
/// a version vector of the delivered writes.
const CURSOR_FORMAT_V1: u8 = 1;
/// Version 2 of the change feed cursor format. It adds a list of the old node incarnations that were pruned
/// from the cursor's version vector.
const CURSOR_FORMAT_V2: u8 = 2;

/// The maximum accepted size of a cursor, in bytes. For comparison, a cursor whose version vector has 1,000
/// entries takes about 8,000 bytes.
const CURSOR_BYTES_MAX: usize = 16 * 1024;

/// A client's position in the change feed of one partition.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct FeedCursor {
    /// Records which writes the client has already received as change feed events.
    pub(super) delivered_writes: ChangeFeedReaderProgress,
    /// The position up to which the client has received session expiry events. These events are ordered by
    /// expiry time, and then by session key.
    pub(super) expiry_events_delivered_until: ExpiryEventPosition,
}

impl FeedCursor {
    /// Encodes a feed position as a protobuf cursor.
    pub(super) fn encode(
        partition: Partition,
        progress: &ChangeFeedReaderProgress,
        expiry_frontier: ExpiryEventPosition,
    ) -> pb::PartitionCursor {
        // Version 2 is needed only when there are retired origins to encode.
        let has_retired = !progress.retired_origins().is_empty();
        let mut cursor = vec![if has_retired { CURSOR_FORMAT_V2 } else { CURSOR_FORMAT_V1 }];
        write_varint(&mut cursor, expiry_frontier.ms);
        cursor.extend_from_slice(&expiry_frontier.key.0);
        if has_retired {
            let floors = CausalToken::encode(partition, &progress.retired_origins().to_version_vector());
            write_varint(&mut cursor, floors.len() as u64);
            cursor.extend_from_slice(&floors);
        }
        cursor.extend_from_slice(&CausalToken::encode(partition, progress.delivered_vector()));
        pb::PartitionCursor { partition: partition.0.into(), cursor: Bytes::from(cursor) }
    }

    /// Decodes a cursor that a client has sent.
    ///
    /// # Errors
    /// Fails with [`Reason::MalformedCursor`] unless `encode` produced the cursor for this partition.
    pub(super) fn decode(partition: Partition, cursor: &[u8]) -> Result<Self, Failure> {
        parse_cursor(partition, cursor).ok_or_else(|| {
            let message =
                format!("the cursor is not a valid change feed cursor for partition {}", partition.0);
            let failure = Failure::new(Reason::MalformedCursor, message).with_metadata("field", "cursors");
            failure.with_metadata("partition", partition.0)
        })
    }
}

fn parse_cursor(partition: Partition, cursor: &[u8]) -> Option<FeedCursor> {
    if cursor.len() > CURSOR_BYTES_MAX {
        return None;
    }
    let (version, mut rest) = cursor.split_first()?;
    let ms = read_varint(&mut rest).ok()?;
    let (key, mut rest) = rest.split_first_chunk::<16>()?;
    let vector = |token| Some(CausalToken::decode(token).ok().filter(|it| it.partition == partition)?.vector);
    let retired = match *version {
        CURSOR_FORMAT_V1 => RetiredOrigins::default(),
        CURSOR_FORMAT_V2 => {
            let length = usize::try_from(read_varint(&mut rest).ok()?).ok()?;
            RetiredOrigins::from_version_vector(&vector(rest.split_off(..length)?)?)
        }
        _ => return None,
    };
    Some(FeedCursor {
        delivered_writes: ChangeFeedReaderProgress::starting_after(vector(rest)?, retired),
        expiry_events_delivered_until: ExpiryEventPosition { ms, key: Key(*key) },
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sojourn_model::session::{Origin, ReplicaId, VersionVector};

    use super::*;

    fn sample_cursor(seqs: &[u64], ms: u64) -> FeedCursor {
        let mut vector = VersionVector::new();
        for (number, seq) in seqs.iter().enumerate() {
            let origin = Origin { replica: ReplicaId(number as u16 + 1), incarnation: 7 };
            vector.dots.insert(origin, *seq);
        }
        let retired =
            RetiredOrigins::default().with_more_origins_retired(&vector, |origin| origin.replica.0 % 4 == 0);
        vector.dots.retain(|origin, _| !retired.contains(*origin));
        FeedCursor {
            delivered_writes: ChangeFeedReaderProgress::starting_after(vector, retired),
            expiry_events_delivered_until: ExpiryEventPosition { ms, key: Key([9; 16]) },
        }
    }

    proptest! {
        #[test]
        fn cursors_round_trip(number: u16, ms: u64, seqs in proptest::collection::vec(1u64.., 0..9)) {
            let (partition, cursor) = (Partition(number), sample_cursor(&seqs, ms));
            let sent = FeedCursor::encode(partition, &cursor.delivered_writes, cursor.expiry_events_delivered_until);
            prop_assert_eq!(sent.partition, u32::from(number));
            prop_assert_eq!(FeedCursor::decode(partition, &sent.cursor).unwrap(), cursor);
            let foreign = FeedCursor::decode(Partition(number ^ 1), &sent.cursor);
            prop_assert_eq!(foreign.unwrap_err().reason(), Reason::MalformedCursor);
        }

        #[test]
        fn fuzz_arbitrary_bytes_never_panic(number: u16, bytes: Vec<u8>) {
            let _ = FeedCursor::decode(Partition(number), &bytes);
        }

        #[test]
        fn rejects_truncated_or_padded_cursor(seqs in proptest::collection::vec(1u64.., 0..9), cut in 0usize..60) {
            let cursor = sample_cursor(&seqs, 5);
            let mut sent = FeedCursor::encode(Partition(3), &cursor.delivered_writes, cursor.expiry_events_delivered_until).cursor.to_vec();
            let cut = cut.min(sent.len() - 1);
            prop_assert!(FeedCursor::decode(Partition(3), &sent[..cut]).is_err());
            sent.push(0);
            prop_assert!(FeedCursor::decode(Partition(3), &sent).is_err());
        }
    }

    #[test]
    fn rejects_oversized_cursor() {
        let seqs = vec![u64::MAX; 2_000];
        let cursor = sample_cursor(&seqs, 5);
        let sent =
            FeedCursor::encode(Partition(3), &cursor.delivered_writes, cursor.expiry_events_delivered_until)
                .cursor;
        assert!(sent.len() > CURSOR_BYTES_MAX && FeedCursor::decode(Partition(3), &sent).is_err());
    }
}
