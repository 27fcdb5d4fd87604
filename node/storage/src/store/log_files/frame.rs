//! The frame format of the log files.
//!
//! A frame's header consists of a magic number (4 bytes), kind (1), `sequence` (8), `synced_below` (8), block
//! number (8), block length (4) and a 64-bit XXH3 checksum of those fields. The block and its own checksum
//! follow. Numbers are big-endian.
//!
//! `sequence` numbers the frames in write order. `synced_below` is the first frame that was not yet known to
//! be durable when this frame was written. It distinguishes corruption from a torn write, because every
//! earlier frame was once complete on disk.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use xxhash_rust::xxh3::xxh3_64;

const MARK: [u8; 4] = *b"SjLg";
const HASH_BYTES: usize = 8;
const FIELDS_BYTES: usize = 4 + 1 + 8 + 8 + 8 + 4;
const HEAD_BYTES: usize = FIELDS_BYTES + HASH_BYTES;

/// Whether a frame writes or removes a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Writes a block, replacing any earlier block with the same number.
    Block = 1,
    /// Removes a block.
    Removal = 2,
}

/// The header that precedes the block in a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) kind: Kind,
    pub(super) sequence: u64,
    pub(super) synced: u64,
    pub(super) number: u64,
}

/// A frame that was found while scanning a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) head: Head,
    /// The byte offset of the frame within the file.
    pub(super) offset: usize,
    /// The length of the frame's block, in bytes.
    pub(super) bytes: usize,
    /// Whether the block is complete and matches its checksum.
    pub(super) is_whole: bool,
}

impl Found {
    /// Returns the byte offset of the frame's block within the file.
    pub(super) fn block_offset(&self) -> usize {
        self.offset + HEAD_BYTES
    }
}

/// A frame that is ready to be written. It borrows its block to avoid a copy.
pub(super) struct Frame<'b> {
    head: Vec<u8>,
    block: &'b [u8],
    hash: [u8; HASH_BYTES],
}

impl<'b> Frame<'b> {
    pub(super) fn new(Head { kind, sequence, synced, number }: Head, block: &'b [u8]) -> Self {
        let mut head = Vec::with_capacity(HEAD_BYTES);
        head.extend_from_slice(&MARK);
        head.push(kind as u8);
        head.extend_from_slice(&sequence.to_be_bytes());
        head.extend_from_slice(&synced.to_be_bytes());
        head.extend_from_slice(&number.to_be_bytes());
        head.extend_from_slice(&u32::try_from(block.len()).unwrap_or(u32::MAX).to_be_bytes());
        head.extend_from_slice(&xxh3_64(&head).to_be_bytes());
        Self { head, block, hash: xxh3_64(block).to_be_bytes() }
    }

    /// Returns the header, the block and the checksum, for a vectored write.
    pub(super) fn parts(&self) -> [&[u8]; 3] {
        [&self.head, self.block, &self.hash]
    }
}

/// Verifies and strips the checksum at the end of `block`. Returns `None` if the block is corrupt.
pub(super) fn check(mut block: Vec<u8>) -> Option<Vec<u8>> {
    let is_whole = is_whole(&block);
    block.truncate(block.len().saturating_sub(HASH_BYTES));
    is_whole.then_some(block)
}

/// Returns whether `block` ends with a checksum that matches its content.
fn is_whole(block: &[u8]) -> bool {
    let hashed = block.split_last_chunk::<HASH_BYTES>();
    hashed.is_some_and(|(content, hash)| xxh3_64(content).to_be_bytes() == *hash)
}

/// Returns the length of a block plus its checksum, which is the input length for
/// [`verify_and_strip_checksum`].
pub(super) fn checked_bytes(block_bytes: usize) -> usize {
    block_bytes + HASH_BYTES
}

/// Returns all frames in a file's contents. Corrupt data is skipped up to the next valid header.
pub(super) fn read(file: &[u8]) -> Vec<Found> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(frame) = next(file, at) {
        // A torn block may be shorter than its header says, so resume the search right after the header.
        at = if frame.is_whole {
            frame.block_offset() + checked_bytes(frame.bytes)
        } else {
            frame.block_offset()
        };
        found.push(frame);
    }
    found
}

/// Returns the first frame with a valid header at or after the offset `from`.
fn next(file: &[u8], from: usize) -> Option<Found> {
    let heads = file.get(from..)?.windows(HEAD_BYTES).enumerate();
    let (ahead, (head, bytes)) = heads
        .filter(|(_, window)| window.starts_with(&MARK))
        .find_map(|(at, window)| Some((at, decode(window)?)))?;
    let offset = from + ahead;
    let block_at = offset + HEAD_BYTES;
    let block = file.get(block_at..).and_then(|rest| rest.get(..checked_bytes(bytes)));
    let is_whole = block.is_some_and(is_whole);
    Some(Found { head, offset, bytes, is_whole })
}

/// Decodes a frame header and the length of its block. Returns `None` if the bytes are not a valid header.
fn decode(head: &[u8]) -> Option<(Head, usize)> {
    let (fields, hash) = head.split_last_chunk::<HASH_BYTES>()?;
    if xxh3_64(fields).to_be_bytes() != *hash {
        return None;
    }
    let (kind, rest) = fields.strip_prefix(&MARK)?.split_first()?;
    let (sequence, rest) = rest.split_first_chunk()?;
    let (synced, rest) = rest.split_first_chunk()?;
    let (number, length) = rest.split_first_chunk()?;
    let kind = match kind {
        1 => Kind::Block,
        2 => Kind::Removal,
        _ => return None,
    };
    let [sequence, synced, number] = [sequence, synced, number].map(|bytes| u64::from_be_bytes(*bytes));
    let bytes = usize::try_from(u32::from_be_bytes(length.try_into().ok()?)).ok()?;
    Some((Head { kind, sequence, synced, number }, bytes))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn file(blocks: &[Vec<u8>]) -> Vec<u8> {
        let mut out = Vec::new();
        for (sequence, block) in (1..).zip(blocks) {
            let head = Head { kind: Kind::Block, sequence, synced: 1, number: sequence * 10 };
            out.extend(Frame::new(head, block).parts().concat());
        }
        out
    }

    fn blocks() -> impl Strategy<Value = Vec<Vec<u8>>> {
        proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..60), 1..6)
    }

    proptest! {
        #[test]
        fn what_was_written_is_found(blocks in blocks()) {
            let file = file(&blocks);
            let found = read(&file);
            prop_assert_eq!(found.len(), blocks.len());
            for ((sequence, found), block) in (1..).zip(found).zip(blocks) {
                prop_assert!(found.is_whole && found.head.sequence == sequence && found.head.number == sequence * 10);
                let read = file[found.block_offset()..][..checked_bytes(found.bytes)].to_vec();
                prop_assert_eq!(check(read), Some(block));
            }
        }

        #[test]
        fn a_flipped_bit_costs_one_block_at_most(blocks in blocks(), at: prop::sample::Index) {
            let mut file = file(&blocks);
            let whole = read(&file);
            let bit = at.index(file.len() * 8);
            file[bit / 8] ^= 1 << (bit % 8);
            let found = read(&file);
            let intact: Vec<_> = found.iter().filter(|found| found.is_whole).copied().collect();
            prop_assert_eq!(intact.len(), blocks.len() - 1);
            prop_assert!(intact.iter().all(|found| whole.contains(found)), "what is damaged passes for whole");
        }

        #[test]
        fn a_cut_file_keeps_all_before_the_cut(blocks in blocks(), at: prop::sample::Index) {
            let file = file(&blocks);
            let cut = at.index(file.len());
            let whole = read(&file).into_iter().filter(|found| found.block_offset() + checked_bytes(found.bytes) <= cut);
            let kept = read(&file[..cut]).into_iter().filter(|found| found.is_whole);
            prop_assert!(kept.eq(whole));
        }

        #[test]
        fn noise_never_panics(noise in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert_eq!(read(&noise), vec![]);
            prop_assert_eq!(read(&[&MARK[..], &noise].concat()), vec![]);
        }
    }
}
