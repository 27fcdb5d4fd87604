//! Log entries, and the blocks in which they are written to disk.
//!
//! A block consists of a version byte, the highest timestamp, the entry count, the entries and a checksum.
//! The checksum is the 64-bit XXH3 hash of the preceding bytes, seeded with the block number.
//!
//! An entry consists of its origin, sequence number, key (16 bytes), flags (bit 0 is `ack`) and fragment.
//! Numbers are encoded as LEB128. An entry with the replica ID 0 is a local record (data format 13).
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use sojourn_base::telemetry::TraceParent;
use sojourn_model::session::codec::is_revocation;
use sojourn_model::session::{Dot, Key, Origin, ReplicaId, varint};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::engine::codec::{MalformedDataError, put_length_prefixed, put_number, put_origin};

const BLOCK_FORMAT_VERSION: u8 = 1;
const NEEDS_REPLICA_CONFIRMATION_FLAG: u8 = 1;
const CHECKSUM_BYTES: usize = 8;
/// The memory that a [`LogEntry`] uses in addition to its encoded payload, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// One write to one session, in the form in which it is logged and replicated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// The node that accepted the write, identified by its replica ID and incarnation (restart counter).
    pub origin: Origin,
    /// The write's sequence number. Each node incarnation numbers its writes separately in each partition.
    pub seq: u64,
    /// The key of the record that was written.
    pub key: Key,
    /// Whether replicas must confirm this write, because the node that accepted it is waiting for their
    /// confirmations.
    pub ack: bool,
    /// The encoded change: a session state that contains only what the write changed.
    pub fragment: Bytes,
    /// The trace context of the request that made the write. It is replicated with the entry, but is not
    /// written to disk.
    pub trace: Option<TraceParent>,
}

impl LogEntry {
    /// Returns the write's unique ID.
    #[must_use]
    pub fn dot(&self) -> Dot {
        Dot { origin: self.origin, seq: self.seq }
    }

    /// Returns the entry's approximate memory usage, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.as_view().memory_bytes()
    }

    /// Returns whether replication may send this entry ahead of bulk data. That is true for a session
    /// revocation, and for any write that waits for other replicas to confirm it, such as a global logout.
    #[must_use]
    pub fn has_replication_priority(&self) -> bool {
        self.ack || is_revocation(&self.fragment)
    }

    pub(in crate::engine) fn as_view(&self) -> LogEntryView<'_> {
        let &Self {
            origin,
            seq,
            key: record_key,
            ack: needs_replica_confirmation,
            fragment: ref encoded_change,
            ..
        } = self;
        LogEntryView { origin, seq, record_key, needs_replica_confirmation, encoded_change }
    }
}

/// A log entry that borrows its encoded change instead of owning it, for example from a log block's buffer.
#[derive(Clone, Copy)]
pub(in crate::engine) struct LogEntryView<'a> {
    pub(in crate::engine) origin: Origin,
    pub(in crate::engine) seq: u64,
    pub(in crate::engine) record_key: Key,
    pub(in crate::engine) needs_replica_confirmation: bool,
    pub(in crate::engine) encoded_change: &'a [u8],
}

impl<'a> LogEntryView<'a> {
    pub(in crate::engine) fn for_local_record(id: Key, value: &'a [u8]) -> Self {
        Self {
            origin: Origin::default(),
            seq: 0,
            record_key: id,
            needs_replica_confirmation: false,
            encoded_change: value,
        }
    }

    pub(super) fn is_local_record(&self) -> bool {
        self.origin.replica == ReplicaId(0)
    }

    /// Decodes the entry at the start of `rest`, and advances `rest` past it. Returns `None` if `rest` is
    /// empty or malformed.
    pub(super) fn decode_next(rest: &mut &'a [u8]) -> Option<Self> {
        let origin = Origin { replica: ReplicaId(read_varint(rest)?), incarnation: read_varint(rest)? };
        let seq = read_varint(rest)?;
        let record_key = Key(rest.split_off(..16)?.try_into().ok()?);
        let needs_replica_confirmation = rest.split_off_first()? & NEEDS_REPLICA_CONFIRMATION_FLAG != 0;
        let length = read_varint(rest)?;
        Some(Self {
            origin,
            seq,
            record_key,
            needs_replica_confirmation,
            encoded_change: rest.split_off(..length)?,
        })
    }

    /// Returns the approximate memory that this entry would use as an owned `LogEntry`, in bytes.
    pub(in crate::engine) fn memory_bytes(&self) -> usize {
        self.encoded_change.len() + ENTRY_OVERHEAD_BYTES
    }

    /// Copies the view into an owned entry, which does not keep the block in memory.
    pub(in crate::engine) fn to_entry(self) -> LogEntry {
        let Self { origin, seq, record_key, needs_replica_confirmation, encoded_change } = self;
        LogEntry {
            origin,
            seq,
            key: record_key,
            ack: needs_replica_confirmation,
            fragment: Bytes::copy_from_slice(encoded_change),
            trace: None,
        }
    }
}

fn read_varint<T: TryFrom<u64>>(rest: &mut &[u8]) -> Option<T> {
    varint::read_varint(rest).ok()?.try_into().ok()
}

/// A batch of log entries that are written to disk together.
///
/// The entries stay encoded in memory, so that hundreds of them share one allocation. Decoding them up front
/// would be wasted, because most are never read again.
#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct LogBlock {
    pub(in crate::engine) number: u64,
    /// The highest write timestamp that this node had seen when it finished this block. A timestamp that is
    /// implausibly far in the future is not carried over to later blocks.
    pub(in crate::engine) highest_timestamp: u64,
    entry_count: u64,
    memory_bytes: usize,
    encoded_entries: Vec<u8>,
}

impl std::fmt::Debug for LogBlock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Entries contain user data, which must not appear in logs.
        write!(f, "Block({}, {} entries)", self.number, self.entry_count)
    }
}

impl LogBlock {
    pub(super) fn new(number: u64, highest_timestamp: u64) -> Self {
        Self { number, highest_timestamp, ..Self::default() }
    }

    pub(super) fn push(&mut self, entry: LogEntryView<'_>) {
        put_origin(&mut self.encoded_entries, entry.origin);
        put_number(&mut self.encoded_entries, entry.seq);
        self.encoded_entries.extend_from_slice(&entry.record_key.0);
        self.encoded_entries.push(if entry.needs_replica_confirmation {
            NEEDS_REPLICA_CONFIRMATION_FLAG
        } else {
            0
        });
        put_length_prefixed(&mut self.encoded_entries, entry.encoded_change);
        self.entry_count += 1;
        self.memory_bytes += entry.memory_bytes();
    }

    /// Returns a finished copy of this block, and resets `self` to an empty block with the next number.
    /// `self` reuses its buffer, and the copy has no spare capacity.
    pub(super) fn finish_and_start_next(&mut self) -> Self {
        let closed = self.clone();
        self.encoded_entries.clear();
        (self.number, self.entry_count, self.memory_bytes) = (self.number + 1, 0, 0);
        closed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entry_count == 0
    }

    /// Returns the approximate memory that the block's entries would use as owned `LogEntry` values, in
    /// bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the concatenated encodings of the block's entries.
    pub(in crate::engine) fn encoded_entries(&self) -> &[u8] {
        &self.encoded_entries
    }

    /// Returns the writes in the order in which they were appended.
    pub(in crate::engine) fn entries(&self) -> impl Iterator<Item = LogEntryView<'_>> {
        self.entries_and_local_records().filter(|entry| !entry.is_local_record())
    }

    pub(in crate::engine) fn local_records(&self) -> impl Iterator<Item = LogEntryView<'_>> {
        self.entries_and_local_records().filter(LogEntryView::is_local_record)
    }

    pub(super) fn entries_and_local_records(&self) -> impl Iterator<Item = LogEntryView<'_>> {
        let mut rest = &self.encoded_entries[..];
        std::iter::from_fn(move || LogEntryView::decode_next(&mut rest))
    }

    pub(in crate::engine) fn encode(&self) -> Vec<u8> {
        // Reserve extra capacity, so that encrypting the block does not reallocate it.
        let mut out = Vec::with_capacity(self.encoded_entries.len() + 64);
        out.push(BLOCK_FORMAT_VERSION);
        put_number(&mut out, self.highest_timestamp);
        put_number(&mut out, self.entry_count);
        out.extend_from_slice(&self.encoded_entries);
        let checksum = xxh3_64_with_seed(&out, self.number);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    pub(in crate::engine) fn decode(number: u64, bytes: &[u8]) -> Result<Self, MalformedDataError> {
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(MalformedDataError)?;
        if xxh3_64_with_seed(body, number).to_le_bytes() != *checksum {
            return Err(MalformedDataError);
        }
        let mut rest = body.strip_prefix(&[BLOCK_FORMAT_VERSION]).ok_or(MalformedDataError)?;
        let highest_timestamp = read_varint(&mut rest).ok_or(MalformedDataError)?;
        let entry_count = read_varint(&mut rest).ok_or(MalformedDataError)?;
        let mut block =
            Self { number, highest_timestamp, entry_count, memory_bytes: 0, encoded_entries: rest.to_vec() };
        // Validate all entries now, so that `entries` cannot stop early on malformed data later.
        for _ in 0..entry_count {
            block.memory_bytes +=
                LogEntryView::decode_next(&mut rest).ok_or(MalformedDataError)?.memory_bytes();
        }
        if rest.is_empty() { Ok(block) } else { Err(MalformedDataError) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn build_block(number: u64, hlc: u64, entries: &[LogEntry]) -> LogBlock {
        let mut block = LogBlock::new(number, hlc);
        entries.iter().for_each(|entry| block.push(entry.as_view()));
        block
    }

    prop_compose! {
        fn entry()(replica: u16, incarnation: u32, seq: u64, key: [u8; 16], ack: bool,
                   fragment in proptest::collection::vec(any::<u8>(), 0..80)) -> LogEntry {
            let origin = Origin { replica: ReplicaId(replica), incarnation };
            LogEntry { origin, seq, key: Key(key), ack, fragment: fragment.into(), trace: None }
        }
    }

    proptest! {
        #[test]
        fn round_trip(number: u64, hlc: u64, entries in proptest::collection::vec(entry(), 0..8)) {
            let block = build_block(number, hlc, &entries);
            prop_assert_eq!(block.entries_and_local_records().map(LogEntryView::to_entry).collect::<Vec<_>>(), entries);
            prop_assert_eq!(LogBlock::decode(number, &block.encode()), Ok(block));
        }

        #[test]
        fn fuzz_decode_rejects_bit_flips_and_truncation(entries in proptest::collection::vec(entry(), 0..4), at: prop::sample::Index) {
            let bytes = build_block(7, 1, &entries).encode();
            let bit = at.index(bytes.len() * 8);
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(LogBlock::decode(7, &flipped), Err(MalformedDataError));
            let cut = Bytes::from(bytes.clone()).slice(..bit / 8);
            prop_assert_eq!(LogBlock::decode(7, &cut), Err(MalformedDataError));
            prop_assert_eq!(LogBlock::decode(8, &bytes), Err(MalformedDataError));
        }

        #[test]
        fn fuzz_decoding_random_bytes_never_panics(noise in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = LogBlock::decode(1, &noise);
            // Add a valid checksum, so that the random bytes reach the entry decoder.
            let mut checked = [&[BLOCK_FORMAT_VERSION][..], &noise].concat();
            checked.extend(xxh3_64_with_seed(&checked, 1).to_le_bytes());
            if let Ok(block) = LogBlock::decode(1, &checked) {
                prop_assert_eq!(block.entries_and_local_records().count() as u64, block.entry_count);
            }
        }
    }
}
