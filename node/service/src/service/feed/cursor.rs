//! Encodes and decodes change feed cursors, which record a client's position in one partition.
//!
//! ```text
//! cursor   = position | 3 lineage:8 position | 4 lineage:8 basis:8 scan length seen position
//! position = 1 expiry delivered | 2 expiry length retired delivered
//! expiry   = milliseconds key:16
//! scan     = 0 (pending) | 1 (finished) | 2 (started) | 3 key:16
//! ```
//!
//! Numbers are varints, and version vectors are causal tokens. The keys cannot be used as session IDs.

use sojourn_base::status::{Failure, Reason};
use sojourn_model::feed::{ChangeFeedReaderProgress, ExpiryEventPosition};
use sojourn_model::session::varint::{read_varint, write_varint};
use sojourn_model::session::{Key, Partition, RetiredOrigins, VersionVector};
use sojourn_proto::feed::v1 as pb;

use crate::coordinator::CausalToken;

const PLAIN_POSITION: u8 = 1;
const POSITION_WITH_RETIRED_ORIGINS: u8 = 2;
const EVENT_CURSOR: u8 = 3;
const STATE_CURSOR: u8 = 4;

/// The maximum accepted size of a cursor, in bytes. For comparison, a cursor whose version vector has 1,000
/// entries takes about 8,000 bytes.
const CURSOR_BYTES_MAX: usize = 16 * 1024;

pub(super) const BEFORE_ALL_EXPIRIES: ExpiryEventPosition = ExpiryEventPosition { ms: 0, key: Key([0; 16]) };

/// A client's position in the change feed of one partition.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct FeedCursor {
    /// Identifies the cluster, because every cluster numbers its writes alike. Nodes before data format 12 neither
    /// write nor accept it.
    pub(super) lineage: Option<u64>,
    pub(super) delivered_writes: ChangeFeedReaderProgress,
    pub(super) expiries_until: ExpiryEventPosition,
    pub(super) states: Option<StatePosition>,
}

/// The part of a cursor that only state mode has.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct StatePosition {
    /// A hash of the policy and the options by which the states were computed.
    pub(super) basis: u64,
    pub(super) scan: ScanProgress,
    /// The writes that the reported states may contain. A state can be ahead of the delivered writes.
    pub(super) seen: VersionVector,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ScanProgress {
    Pending,
    After(Option<Key>),
    Finished,
}

impl FeedCursor {
    pub(super) fn encode(&self, partition: Partition) -> pb::PartitionCursor {
        let write_vector = |out: &mut Vec<u8>, vector: &VersionVector| {
            let token = CausalToken::encode(partition, vector);
            write_varint(out, token.len() as u64);
            out.extend_from_slice(&token);
        };
        let mut out = Vec::with_capacity(96);
        if let Some(lineage) = self.lineage {
            out.push(if self.states.is_some() { STATE_CURSOR } else { EVENT_CURSOR });
            out.extend(lineage.to_be_bytes());
            if let Some(states) = &self.states {
                out.extend(states.basis.to_be_bytes());
                match states.scan {
                    ScanProgress::Pending => out.push(0),
                    ScanProgress::Finished => out.push(1),
                    ScanProgress::After(None) => out.push(2),
                    ScanProgress::After(Some(key)) => out.extend([3].into_iter().chain(key.0)),
                }
                write_vector(&mut out, &states.seen);
            }
        }
        let retired = self.delivered_writes.retired_origins();
        out.push(if retired.is_empty() { PLAIN_POSITION } else { POSITION_WITH_RETIRED_ORIGINS });
        write_varint(&mut out, self.expiries_until.ms);
        out.extend(self.expiries_until.key.0);
        if !retired.is_empty() {
            write_vector(&mut out, &retired.to_version_vector());
        }
        out.extend_from_slice(&CausalToken::encode(partition, self.delivered_writes.delivered_vector()));
        pb::PartitionCursor { partition: partition.0.into(), cursor: out.into() }
    }

    /// Decodes a cursor that a client has sent.
    ///
    /// # Errors
    /// Fails with [`Reason::MalformedCursor`] unless `encode` produced the cursor for this partition and mode.
    pub(super) fn decode(partition: Partition, cursor: &[u8], is_state_mode: bool) -> Result<Self, Failure> {
        let message = match parse_cursor(partition, cursor) {
            Some(cursor) if cursor.states.is_some() == is_state_mode => return Ok(cursor),
            Some(_) => "a feed of states and a feed of events cannot share a cursor".to_owned(),
            None => format!("the cursor is not a valid change feed cursor for partition {}", partition.0),
        };
        Err(Failure::new(Reason::MalformedCursor, message)
            .with_metadata("field", "cursors")
            .with_metadata("partition", partition.0))
    }
}

fn parse_cursor(partition: Partition, mut rest: &[u8]) -> Option<FeedCursor> {
    if rest.len() > CURSOR_BYTES_MAX {
        return None;
    }
    let vector =
        |token: &[u8]| Some(CausalToken::decode(token).ok().filter(|it| it.partition == partition)?.vector);
    let read_vector = |rest: &mut &[u8]| {
        let length = usize::try_from(read_varint(rest).ok()?).ok()?;
        vector(rest.split_off(..length)?)
    };
    let (mut lineage, mut states) = (None, None);
    let mut version = *rest.split_off_first()?;
    if matches!(version, EVENT_CURSOR | STATE_CURSOR) {
        lineage = Some(u64::from_be_bytes(read_array(&mut rest)?));
        if version == STATE_CURSOR {
            let basis = u64::from_be_bytes(read_array(&mut rest)?);
            let scan = match rest.split_off_first()? {
                0 => ScanProgress::Pending,
                1 => ScanProgress::Finished,
                2 => ScanProgress::After(None),
                3 => ScanProgress::After(Some(Key(read_array(&mut rest)?))),
                _ => return None,
            };
            states = Some(StatePosition { basis, scan, seen: read_vector(&mut rest)? });
        }
        version = *rest.split_off_first()?;
    }
    let expiries_until =
        ExpiryEventPosition { ms: read_varint(&mut rest).ok()?, key: Key(read_array(&mut rest)?) };
    let retired = match version {
        PLAIN_POSITION => RetiredOrigins::default(),
        POSITION_WITH_RETIRED_ORIGINS => RetiredOrigins::from_version_vector(&read_vector(&mut rest)?),
        _ => return None,
    };
    let delivered_writes = ChangeFeedReaderProgress::starting_after(vector(rest)?, retired);
    Some(FeedCursor { lineage, delivered_writes, expiries_until, states })
}

fn read_array<const BYTES: usize>(rest: &mut &[u8]) -> Option<[u8; BYTES]> {
    rest.split_off(..BYTES)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sojourn_model::session::{Origin, ReplicaId};

    use super::*;

    const SCANS: [ScanProgress; 4] = [
        ScanProgress::Pending,
        ScanProgress::After(None),
        ScanProgress::After(Some(Key([4; 16]))),
        ScanProgress::Finished,
    ];

    /// Kinds 0 to 3 are cursors of state mode, 4 is one of events, and 5 is one of an older release.
    fn sample_cursor(seqs: &[u64], ms: u64, kind: usize) -> FeedCursor {
        let mut vector = VersionVector::new();
        for (number, seq) in seqs.iter().enumerate() {
            let origin = Origin { replica: ReplicaId(number as u16 + 1), incarnation: 7 };
            vector.dots.insert(origin, *seq);
        }
        let states = SCANS.get(kind).map(|&scan| StatePosition { basis: !ms, scan, seen: vector.clone() });
        let retired =
            RetiredOrigins::default().with_more_origins_retired(&vector, |origin| origin.replica.0 % 4 == 0);
        vector.dots.retain(|origin, _| !retired.contains(*origin));
        FeedCursor {
            lineage: (kind < 5).then_some(ms ^ 7),
            delivered_writes: ChangeFeedReaderProgress::starting_after(vector, retired),
            expiries_until: ExpiryEventPosition { ms, key: Key([9; 16]) },
            states,
        }
    }

    fn cursors() -> impl Strategy<Value = FeedCursor> {
        (proptest::collection::vec(1u64.., 0..9), any::<u64>(), 0usize..6)
            .prop_map(|(seqs, ms, kind)| sample_cursor(&seqs, ms, kind))
    }

    proptest! {
        #[test]
        fn cursors_round_trip_in_their_partition_and_mode(number: u16, cursor in cursors()) {
            let (sent, mode) = (cursor.encode(Partition(number)), cursor.states.is_some());
            prop_assert_eq!(sent.partition, u32::from(number));
            prop_assert_eq!(FeedCursor::decode(Partition(number), &sent.cursor, mode).unwrap(), cursor);
            for (number, mode) in [(number ^ 1, mode), (number, !mode)] {
                let foreign = FeedCursor::decode(Partition(number), &sent.cursor, mode);
                prop_assert_eq!(foreign.unwrap_err().reason(), Reason::MalformedCursor);
            }
        }

        #[test]
        fn fuzz_arbitrary_bytes_never_panic(cursor in cursors(), cut in 0usize..60, bytes: Vec<u8>) {
            let sent = cursor.encode(Partition(3)).cursor;
            let _ = parse_cursor(Partition(3), &[&sent[..cut.min(sent.len())], &bytes].concat());
        }

        #[test]
        fn rejects_truncated_or_padded_cursor(cursor in cursors(), cut in 0usize..200) {
            let mut sent = cursor.encode(Partition(3)).cursor.to_vec();
            prop_assert!(parse_cursor(Partition(3), &sent[..cut % sent.len()]).is_none());
            sent.push(0);
            prop_assert!(parse_cursor(Partition(3), &sent).is_none());
        }
    }

    #[test]
    fn rejects_oversized_cursor() {
        let sent = sample_cursor(&vec![u64::MAX; 2_000], 5, 4).encode(Partition(3)).cursor;
        assert!(sent.len() > CURSOR_BYTES_MAX && parse_cursor(Partition(3), &sent).is_none());
    }
}
