//! The frame format of the log files. A frame is one on-disk record, which writes or removes one log block.
//!
//! A frame's header consists of a magic number (4 bytes), kind (1), `sequence` (8), `first_unsynced_sequence`
//! (8), block number (8), block length (4) and a 64-bit XXH3 checksum of those fields. The block and its own
//! checksum follow. Numbers are big-endian.
//!
//! `sequence` numbers the frames in write order. `first_unsynced_sequence` is the first frame that was not
//! yet known to be durable when this frame was written. It distinguishes corruption from a torn write,
//! because every earlier frame was once complete on disk.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use xxhash_rust::xxh3::xxh3_64;

const FRAME_MAGIC: [u8; 4] = *b"SjLg";
const CHECKSUM_BYTES: usize = 8;
const HEADER_BYTES_WITHOUT_CHECKSUM: usize = 4 + 1 + 8 + 8 + 8 + 4;
const HEADER_BYTES: usize = HEADER_BYTES_WITHOUT_CHECKSUM + CHECKSUM_BYTES;

/// Whether a frame (one record in a log file) writes or removes a log block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    /// Writes a block, replacing any earlier block with the same number.
    WriteBlock = 1,
    /// Removes the log block whose number is in the frame's header.
    RemoveBlock = 2,
}

/// The header of a frame, which is one record in a log file. The content of a log block follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) kind: FrameKind,
    pub(super) sequence: u64,
    pub(super) first_unsynced_sequence: u64,
    pub(super) block_number: u64,
}

/// A frame (one on-disk record) that was found while scanning a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScannedFrame {
    pub(super) header: FrameHeader,
    /// The byte offset of the frame within the file.
    pub(super) file_offset: usize,
    /// The length of the frame's block, in bytes.
    pub(super) block_len: usize,
    /// Whether the block is complete and matches its checksum.
    pub(super) is_intact: bool,
}

impl ScannedFrame {
    /// Returns the byte offset of the frame's block within the file.
    pub(super) fn block_offset(&self) -> usize {
        self.file_offset + HEADER_BYTES
    }
}

/// A frame (one record in a log file) that is ready to be written. It borrows the log block's content to
/// avoid a copy.
pub(super) struct Frame<'b> {
    encoded_header: Vec<u8>,
    block: &'b [u8],
    block_checksum: [u8; CHECKSUM_BYTES],
}

impl<'b> Frame<'b> {
    pub(super) fn new(
        FrameHeader { kind, sequence, first_unsynced_sequence, block_number }: FrameHeader,
        block: &'b [u8],
    ) -> Self {
        let mut encoded_header = Vec::with_capacity(HEADER_BYTES);
        encoded_header.extend_from_slice(&FRAME_MAGIC);
        encoded_header.push(kind as u8);
        encoded_header.extend_from_slice(&sequence.to_be_bytes());
        encoded_header.extend_from_slice(&first_unsynced_sequence.to_be_bytes());
        encoded_header.extend_from_slice(&block_number.to_be_bytes());
        encoded_header.extend_from_slice(&u32::try_from(block.len()).unwrap_or(u32::MAX).to_be_bytes());
        encoded_header.extend_from_slice(&xxh3_64(&encoded_header).to_be_bytes());
        Self { encoded_header, block, block_checksum: xxh3_64(block).to_be_bytes() }
    }

    /// Returns the header, the block and the checksum.
    pub(super) fn byte_slices(&self) -> [&[u8]; 3] {
        [&self.encoded_header, self.block, &self.block_checksum]
    }
}

/// Verifies and strips the checksum at the end of `block`. Returns `None` if the block is corrupt.
pub(super) fn verify_and_strip_checksum(mut block: Vec<u8>) -> Option<Vec<u8>> {
    let is_whole = has_valid_checksum(&block);
    block.truncate(block.len().saturating_sub(CHECKSUM_BYTES));
    is_whole.then_some(block)
}

/// Returns whether `block` ends with a checksum that matches its content.
fn has_valid_checksum(block: &[u8]) -> bool {
    let hashed = block.split_last_chunk::<CHECKSUM_BYTES>();
    hashed.is_some_and(|(content, hash)| xxh3_64(content).to_be_bytes() == *hash)
}

/// Returns the number of bytes that a log block occupies together with its trailing checksum.
pub(super) fn block_len_with_checksum(block_bytes: usize) -> usize {
    block_bytes + CHECKSUM_BYTES
}

/// Returns all frames (on-disk records) in the contents of a log file. Corrupt data is skipped up to the next
/// valid frame header.
pub(super) fn scan_frames(file: &[u8]) -> Vec<ScannedFrame> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(frame) = find_next_frame(file, at) {
        // A torn block may be shorter than its header says, so resume the search right after the header.
        at = if frame.is_intact {
            frame.block_offset() + block_len_with_checksum(frame.block_len)
        } else {
            frame.block_offset()
        };
        found.push(frame);
    }
    found
}

/// Returns the first frame with a valid header at or after the offset `from`.
fn find_next_frame(file: &[u8], from: usize) -> Option<ScannedFrame> {
    let heads = file.get(from..)?.windows(HEADER_BYTES).enumerate();
    let (skipped_bytes, (header, block_len)) = heads
        .filter(|(_, window)| window.starts_with(&FRAME_MAGIC))
        .find_map(|(at, window)| Some((at, decode_header(window)?)))?;
    let file_offset = from + skipped_bytes;
    let block_at = file_offset + HEADER_BYTES;
    let block = file.get(block_at..).and_then(|rest| rest.get(..block_len_with_checksum(block_len)));
    let is_intact = block.is_some_and(has_valid_checksum);
    Some(ScannedFrame { header, file_offset, block_len, is_intact })
}

/// Decodes a frame header and the length of its block. Returns `None` if the bytes are not a valid header.
fn decode_header(head: &[u8]) -> Option<(FrameHeader, usize)> {
    let (fields, hash) = head.split_last_chunk::<CHECKSUM_BYTES>()?;
    if xxh3_64(fields).to_be_bytes() != *hash {
        return None;
    }
    let (kind, rest) = fields.strip_prefix(&FRAME_MAGIC)?.split_first()?;
    let (sequence, rest) = rest.split_first_chunk()?;
    let (first_unsynced_sequence, rest) = rest.split_first_chunk()?;
    let (block_number, length) = rest.split_first_chunk()?;
    let kind = match kind {
        1 => FrameKind::WriteBlock,
        2 => FrameKind::RemoveBlock,
        _ => return None,
    };
    let [sequence, first_unsynced_sequence, block_number] =
        [sequence, first_unsynced_sequence, block_number].map(|bytes| u64::from_be_bytes(*bytes));
    let bytes = usize::try_from(u32::from_be_bytes(length.try_into().ok()?)).ok()?;
    Some((FrameHeader { kind, sequence, first_unsynced_sequence, block_number }, bytes))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encode_file(blocks: &[Vec<u8>]) -> Vec<u8> {
        let mut out = Vec::new();
        for (sequence, block) in (1..).zip(blocks) {
            let head = FrameHeader {
                kind: FrameKind::WriteBlock,
                sequence,
                first_unsynced_sequence: 1,
                block_number: sequence * 10,
            };
            out.extend(Frame::new(head, block).byte_slices().concat());
        }
        out
    }

    fn arb_blocks() -> impl Strategy<Value = Vec<Vec<u8>>> {
        proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..60), 1..6)
    }

    proptest! {
        #[test]
        fn scan_finds_all_written_frames(blocks in arb_blocks()) {
            let file = encode_file(&blocks);
            let found = scan_frames(&file);
            prop_assert_eq!(found.len(), blocks.len());
            for ((sequence, found), block) in (1..).zip(found).zip(blocks) {
                prop_assert!(found.is_intact && found.header.sequence == sequence && found.header.block_number == sequence * 10);
                let read = file[found.block_offset()..][..block_len_with_checksum(found.block_len)].to_vec();
                prop_assert_eq!(verify_and_strip_checksum(read), Some(block));
            }
        }

        #[test]
        fn fuzz_bit_flip_loses_only_one_block(blocks in arb_blocks(), at: prop::sample::Index) {
            let mut file = encode_file(&blocks);
            let whole = scan_frames(&file);
            let bit = at.index(file.len() * 8);
            file[bit / 8] ^= 1 << (bit % 8);
            let found = scan_frames(&file);
            let intact: Vec<_> = found.iter().filter(|found| found.is_intact).copied().collect();
            prop_assert_eq!(intact.len(), blocks.len() - 1);
            prop_assert!(intact.iter().all(|found| whole.contains(found)), "what is damaged passes for whole");
        }

        #[test]
        fn fuzz_truncated_file_keeps_all_complete_frames(blocks in arb_blocks(), at: prop::sample::Index) {
            let file = encode_file(&blocks);
            let cut = at.index(file.len());
            let whole = scan_frames(&file).into_iter().filter(|found| found.block_offset() + block_len_with_checksum(found.block_len) <= cut);
            let kept = scan_frames(&file[..cut]).into_iter().filter(|found| found.is_intact);
            prop_assert!(kept.eq(whole));
        }

        #[test]
        fn fuzz_scanning_random_bytes_finds_no_frames(noise in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert_eq!(scan_frames(&noise), vec![]);
            prop_assert_eq!(scan_frames(&[&FRAME_MAGIC[..], &noise].concat()), vec![]);
        }
    }
}
