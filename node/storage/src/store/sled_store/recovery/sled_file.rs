//! Verifies sled's data file before sled opens it.
//!
//! sled 0.34.7 skips the rest of an extent after a corrupt message, and then overwrites what it considers unused
//! (`pagecache/iterator.rs`, `advance_snapshot`). That would destroy intact data that may exist nowhere else.
//!
//! An extent begins with a CRC, its position in sled's log, and the position up to which that log had been written.
//! Each message has a CRC, a kind, a length, the extent's number, a page ID and a body.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use super::super::database::{DATA_FILE, EXTENT_BYTES, corruption};
use super::super::segments::format::KeyList;
use crate::store::StoreError;
use crate::store::faulty_disk::{drop_cached_pages, read_around_bad_sectors};
use crate::store::files::{io_error_mapper, list_file_names};

const EXTENT_HEADER_BYTES: usize = 20;
/// sled starts no message this close to the end of an extent.
const MESSAGE_HEADER_BYTES_MAX: usize = 32;
/// The kind of the message that pads the rest of an extent.
const PADDING_KIND: u8 = 2;

/// A file that is read in extents. A missing file is empty.
pub(super) struct ExtentReader {
    file: Option<File>,
    pub(super) file_bytes: u64,
    buffer: Vec<u8>,
    has_read_error: bool,
}

impl ExtentReader {
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let open = || {
            let file = path.try_exists()?.then(|| File::open(path)).transpose()?;
            let file_bytes = file.as_ref().map(File::metadata).transpose()?.map_or(0, |it| it.len());
            Ok(Self { file, file_bytes, buffer: Vec::new(), has_read_error: false })
        };
        open().map_err(io_error_mapper("opening the database file"))
    }

    pub(super) fn offsets(&self) -> impl Iterator<Item = u64> + use<> {
        (0..self.file_bytes).step_by(EXTENT_BYTES)
    }

    /// Reads `length` bytes. Those beyond the end of the file are zero.
    pub(super) fn read(&mut self, offset: u64, length: usize) -> Result<&[u8], StoreError> {
        self.buffer.resize(length, 0);
        let available = self.file_bytes.saturating_sub(offset).min(length as u64) as usize;
        let (within, beyond) = self.buffer.split_at_mut(available);
        beyond.fill(0);
        if let Some(file) = &self.file {
            let read = read_around_bad_sectors(file, offset, within);
            self.has_read_error |= read.map_err(io_error_mapper("reading the database file"))?;
        }
        Ok(&self.buffer)
    }
}

/// Fails with `Corrupt` unless sled can replay its log without skipping anything, at least up to segment `last_synced`.
pub(super) fn verify(directory: &Path, last_synced: u64) -> Result<(), StoreError> {
    let mut log = SledLog::open(directory)?;
    for offset in std::mem::take(&mut log.offsets_without_header) {
        if KeyList::find_all(log.reader.read(offset, EXTENT_BYTES)?).next().is_some() {
            return Err(corruption(format!("the header at offset {offset} is invalid")));
        }
    }
    // The segment precedes the snapshot only if the previous start was interrupted.
    for from in [log.snapshot_position, 0] {
        let mut is_found = false;
        log.replay(from, |intact| {
            is_found |= KeyList::find_all(intact).any(|(list, _)| list.number == last_synced);
        })?;
        // sled reads whole extents, and would discard the synced start of one whose unsynced end is unreadable.
        if log.reader.has_read_error {
            return Err(corruption("its file has unreadable sectors".to_owned()));
        }
        if is_found {
            return Ok(());
        }
    }
    Err(corruption(format!("the synced segment {last_synced} is unreadable")))
}

struct SledLog {
    reader: ExtentReader,
    offsets_by_position: BTreeMap<u64, u64>,
    offsets_without_header: Vec<u64>,
    /// sled replays only what follows its snapshot. It verifies earlier pages when it reads them.
    snapshot_position: u64,
    written_position: u64,
}

impl SledLog {
    fn open(directory: &Path) -> Result<Self, StoreError> {
        let position_of = |name: String| u64::from_str_radix(name.strip_prefix("snap.")?, 16).ok();
        let mut log = Self {
            reader: ExtentReader::open(&directory.join(DATA_FILE))?,
            offsets_by_position: BTreeMap::new(),
            offsets_without_header: Vec::new(),
            snapshot_position: list_file_names(directory)?
                .into_iter()
                .filter_map(position_of)
                .max()
                .unwrap_or(0),
            written_position: 0,
        };
        // Whatever sled finds counts as durable, and later writes would be lost behind a hole.
        log.reader.file.as_ref().map_or(Ok(()), drop_cached_pages).map_err(io_error_mapper("syncing"))?;
        for offset in log.reader.offsets() {
            match decode_extent_header(log.reader.read(offset, EXTENT_HEADER_BYTES)?) {
                Some([position, written_position]) => {
                    log.offsets_by_position.insert(position, offset);
                    log.written_position = log.written_position.max(written_position);
                }
                None => log.offsets_without_header.push(offset),
            }
        }
        Ok(log)
    }

    /// Passes the intact part of each extent to `visit`, from the one with position `from` to the end of the log.
    fn replay(&mut self, from: u64, mut visit: impl FnMut(&[u8])) -> Result<(), StoreError> {
        let extent_bytes = EXTENT_BYTES as u64;
        for (position, offset) in self.offsets_by_position.range(from - from % extent_bytes..) {
            let extent = self.reader.read(*offset, EXTENT_BYTES)?;
            let intact = intact_len(extent, position / extent_bytes);
            visit(&extent[..intact]);
            if intact == EXTENT_BYTES {
                continue;
            }
            if position + (intact as u64) < self.written_position.max(self.snapshot_position) {
                return Err(corruption(format!(
                    "the message at offset {} is invalid",
                    offset + intact as u64
                )));
            }
            break;
        }
        Ok(())
    }
}

fn decode_extent_header(header: &[u8]) -> Option<[u64; 2]> {
    let (crc, fields) = header.split_first_chunk()?;
    let decode = |field: &[u8; 8]| u64::try_from(i64::from_le_bytes(*field) ^ i64::MAX).unwrap_or(0);
    let positions = [decode(fields.first_chunk()?), decode(fields.last_chunk()?)];
    (!u32::from_le_bytes(*crc) == crc32fast::hash(fields)).then_some(positions)
}

/// Returns the offset of the first invalid message, or the size of the extent if it is complete.
fn intact_len(extent: &[u8], number: u64) -> usize {
    let mut rest = &extent[EXTENT_HEADER_BYTES..];
    while rest.len() >= MESSAGE_HEADER_BYTES_MAX {
        match skip_message(rest, number) {
            Some(next) => rest = next,
            None => return extent.len() - rest.len(),
        }
    }
    extent.len()
}

fn skip_message(message: &[u8], extent_number: u64) -> Option<&[u8]> {
    let (crc, header) = message.split_first_chunk()?;
    let (kind, rest) = header.split_first()?;
    let (length, rest) = split_number(rest)?;
    let (number, rest) = split_number(rest)?;
    let (_page_id, rest) = split_number(rest)?;
    let (body, next) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(body);
    hasher.update(&header[..header.len() - rest.len()]);
    let is_valid = number == extent_number && !hasher.finalize() == u32::from_le_bytes(*crc);
    is_valid.then_some(if *kind == PADDING_KIND { &[] } else { next })
}

/// Decodes sled's variable-length integer (`serialization.rs`).
fn split_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    match bytes {
        [first @ 0..=240, rest @ ..] => Some(((*first).into(), rest)),
        [first @ 241..=248, low, rest @ ..] => {
            Some((240 + 256 * u64::from(first - 241) + u64::from(*low), rest))
        }
        [249, high, low, rest @ ..] => Some((2_288 + 256 * u64::from(*high) + u64::from(*low), rest)),
        [first @ 250..=255, rest @ ..] => {
            let (digits, rest) = rest.split_at_checked(usize::from(first - 247))?;
            Some((digits.iter().rfold(0, |number, digit| number << 8 | u64::from(*digit)), rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fuzz_noise_contains_no_message(noise in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(skip_message(&noise, 0).is_none() && decode_extent_header(&noise).is_none());
        }
    }
}
