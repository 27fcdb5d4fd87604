//! PURE. Log entries and the blocks that carry them to disk.
//!
//! A block is: version (1 byte), highest stamp, number of entries, the entries,
//! and XXH3 (64 bits, seeded with the block's number) of all of that. An entry
//! is: origin, seq, key (16 bytes), flags (bit 0: ack), fragment. Numbers are LEB128.

use bytes::Bytes;
use sojourn_base::telemetry::TraceParent;
use sojourn_model::session::codec::is_revocation;
use sojourn_model::session::{Dot, Key, Origin, ReplicaId, varint};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::engine::codec::{Malformed, put_bytes, put_number, put_origin};

const VERSION: u8 = 1;
const ACK: u8 = 1;
const CHECKSUM_BYTES: usize = 8;
/// The memory that a [`LogEntry`] takes beside its fragment.
const ENTRY_BYTES: usize = 96;

/// One write of one session, as it is logged and sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Who made it.
    pub origin: Origin,
    /// Its number among the origin's writes of this partition.
    pub seq: u64,
    /// The session.
    pub key: Key,
    /// The origin waits for replicas to confirm it.
    pub ack: bool,
    /// The encoded fragment.
    pub fragment: Bytes,
    /// The trace of the call that made it. It travels with the entry, and stays out of the log on the disk.
    pub trace: Option<TraceParent>,
}

impl LogEntry {
    /// Its name.
    #[must_use]
    pub fn dot(&self) -> Dot {
        Dot { origin: self.origin, seq: self.seq }
    }

    /// About what it takes in memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.view().bytes()
    }

    /// Whether it may overtake bulk data: it is a revocation, or its writer waits for it. Global logouts always wait.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        self.ack || is_revocation(&self.fragment)
    }

    pub(in crate::engine) fn view(&self) -> EntryView<'_> {
        let &Self { origin, seq, key, ack, ref fragment, .. } = self;
        EntryView { origin, seq, key, ack, fragment }
    }
}

/// An entry whose fragment is borrowed, as from the bytes of a block.
#[derive(Clone, Copy)]
pub(in crate::engine) struct EntryView<'a> {
    pub(in crate::engine) origin: Origin,
    pub(in crate::engine) seq: u64,
    pub(in crate::engine) key: Key,
    pub(in crate::engine) ack: bool,
    pub(in crate::engine) fragment: &'a [u8],
}

impl<'a> EntryView<'a> {
    /// Reads the entry at the front of `rest`.
    pub(super) fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let origin = Origin { replica: ReplicaId(take_number(rest)?), incarnation: take_number(rest)? };
        let seq = take_number(rest)?;
        let key = Key(rest.split_off(..16)?.try_into().ok()?);
        let ack = rest.split_off_first()? & ACK != 0;
        let length = take_number(rest)?;
        Some(Self { origin, seq, key, ack, fragment: rest.split_off(..length)? })
    }

    /// As [`LogEntry::bytes`].
    pub(in crate::engine) fn bytes(&self) -> usize {
        self.fragment.len() + ENTRY_BYTES
    }

    /// A copy, which does not keep the block in memory.
    pub(in crate::engine) fn to_entry(self) -> LogEntry {
        let Self { origin, seq, key, ack, fragment } = self;
        LogEntry { origin, seq, key, ack, fragment: Bytes::copy_from_slice(fragment), trace: None }
    }
}

fn take_number<T: TryFrom<u64>>(rest: &mut &[u8]) -> Option<T> {
    varint::take(rest).ok()?.try_into().ok()
}

/// Entries that are written together. They stay encoded in memory, too: one allocation for hundreds of entries, most of
/// which nobody reads again.
#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct Block {
    pub(in crate::engine) number: u64,
    /// The highest stamp that this node had given or seen when it was closed, but for those of a clock
    /// that was known to be wrong by then.
    pub(in crate::engine) hlc: u64,
    count: u64,
    bytes: usize,
    encoded: Vec<u8>,
}

impl std::fmt::Debug for Block {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Entries hold the values of users.
        write!(f, "Block({}, {} entries)", self.number, self.count)
    }
}

impl Block {
    pub(super) fn new(number: u64, hlc: u64) -> Self {
        Self { number, hlc, ..Self::default() }
    }

    pub(super) fn push(&mut self, entry: EntryView<'_>) {
        put_origin(&mut self.encoded, entry.origin);
        put_number(&mut self.encoded, entry.seq);
        self.encoded.extend_from_slice(&entry.key.0);
        self.encoded.push(if entry.ack { ACK } else { 0 });
        put_bytes(&mut self.encoded, entry.fragment);
        self.count += 1;
        self.bytes += entry.bytes();
    }

    /// Gives the block in no more memory than it needs, and goes on as the next one, empty.
    pub(super) fn close(&mut self) -> Self {
        let closed = self.clone();
        self.encoded.clear();
        (self.number, self.count, self.bytes) = (self.number + 1, 0, 0);
        closed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The sum of [`LogEntry::bytes`].
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The entries, one behind the other.
    pub(super) fn encoded_entries(&self) -> &[u8] {
        &self.encoded
    }

    /// The entries in the order in which they arrived.
    pub(in crate::engine) fn entries(&self) -> impl Iterator<Item = EntryView<'_>> {
        let mut rest = &self.encoded[..];
        std::iter::from_fn(move || EntryView::take(&mut rest))
    }

    pub(in crate::engine) fn encode(&self) -> Vec<u8> {
        // With room for a seal.
        let mut out = Vec::with_capacity(self.encoded.len() + 64);
        out.push(VERSION);
        put_number(&mut out, self.hlc);
        put_number(&mut out, self.count);
        out.extend_from_slice(&self.encoded);
        let checksum = xxh3_64_with_seed(&out, self.number);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    pub(in crate::engine) fn decode(number: u64, bytes: &[u8]) -> Result<Self, Malformed> {
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(Malformed)?;
        if xxh3_64_with_seed(body, number).to_le_bytes() != *checksum {
            return Err(Malformed);
        }
        let mut rest = body.strip_prefix(&[VERSION]).ok_or(Malformed)?;
        let hlc = take_number(&mut rest).ok_or(Malformed)?;
        let count = take_number(&mut rest).ok_or(Malformed)?;
        let mut block = Self { number, hlc, count, bytes: 0, encoded: rest.to_vec() };
        for _ in 0..count {
            block.bytes += EntryView::take(&mut rest).ok_or(Malformed)?.bytes();
        }
        if rest.is_empty() { Ok(block) } else { Err(Malformed) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn block(number: u64, hlc: u64, entries: &[LogEntry]) -> Block {
        let mut block = Block::new(number, hlc);
        entries.iter().for_each(|entry| block.push(entry.view()));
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
            let block = block(number, hlc, &entries);
            prop_assert_eq!(block.entries().map(EntryView::to_entry).collect::<Vec<_>>(), entries);
            prop_assert_eq!(Block::decode(number, &block.encode()), Ok(block));
        }

        #[test]
        fn any_flipped_bit_and_any_cut_is_found(entries in proptest::collection::vec(entry(), 0..4), at: prop::sample::Index) {
            let bytes = block(7, 1, &entries).encode();
            let bit = at.index(bytes.len() * 8);
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(Block::decode(7, &flipped), Err(Malformed));
            let cut = Bytes::from(bytes.clone()).slice(..bit / 8);
            prop_assert_eq!(Block::decode(7, &cut), Err(Malformed));
            prop_assert_eq!(Block::decode(8, &bytes), Err(Malformed));
        }

        #[test]
        fn noise_never_panics(noise in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Block::decode(1, &noise);
            // With its checksum, noise reaches the entries.
            let mut checked = [&[VERSION][..], &noise].concat();
            checked.extend(xxh3_64_with_seed(&checked, 1).to_le_bytes());
            if let Ok(block) = Block::decode(1, &checked) {
                prop_assert_eq!(block.entries().count() as u64, block.count);
            }
        }
    }
}
