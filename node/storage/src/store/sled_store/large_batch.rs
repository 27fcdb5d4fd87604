//! Applies a large batch in chunks, with a journal file to keep it atomic.
//!
//! sled keeps every page that a batch replaces in memory until the batch ends, and each entry replaces a
//! page. A 25 MB batch can therefore use 500 MB of memory. A large batch is instead written to a journal
//! file, synced, and then applied chunk by chunk. After a crash, the next startup applies the missing chunks.
//! If the crash also lost an earlier batch, the large batch is discarded too.
//!
//! The journal contains the number of the preceding batch (`u64`), the changes, and a 128-bit XXH3 checksum
//! of both. Each change consists of its tree, key length (`u32`), key, a byte that is 1 if there is a value,
//! value length (`u32`) and value. Numbers are big-endian.

use std::fs::{self, File};
use std::io::{BufWriter, ErrorKind, Write};
use std::path::Path;

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::super::files::{io_error_mapper, sync_directory};
use super::super::{Batch, Change, StoreError, Tree};

/// The size above which a batch is applied in chunks, in bytes.
///
/// Large batches waste memory, because sled's temporary allocations for them leave permanent holes in the
/// heap between cached records. With 1.5 MB batches, those holes take up a tenth of a node's memory. sled also
/// blocks all reads while it applies a batch.
const LARGE_BATCH_THRESHOLD_BYTES: usize = 128 << 10;
const CHECKSUM_BYTES: usize = 16;

/// The file name and chunk size of a journal. A journal is a file that keeps a copy of a large batch while
/// the batch is applied in chunks.
///
/// Crash recovery skips the chunks that were already applied, so it must split the batch exactly as the
/// release that wrote the journal did. Each chunk size therefore has its own file name.
#[derive(Clone, Copy)]
pub(super) struct LargeBatchJournalFormat {
    pub(super) file_name: &'static str,
    chunk_bytes: usize,
}

pub(super) const CURRENT_JOURNAL_FORMAT: LargeBatchJournalFormat =
    LargeBatchJournalFormat { file_name: "BATCH-5", chunk_bytes: 64 << 10 };
/// The journal file name and chunk size that releases before data format 5 used for large batches. They are
/// needed to finish a batch that was interrupted before an upgrade.
pub(super) const LEGACY_JOURNAL_FORMAT: LargeBatchJournalFormat =
    LargeBatchJournalFormat { file_name: "BATCH", chunk_bytes: 1 << 20 };

/// Returns whether `batch` is large enough to be applied in chunks.
pub(super) fn is_large_batch(batch: &Batch) -> bool {
    batch.changes.iter().map(change_size_bytes).sum::<usize>() > LARGE_BATCH_THRESHOLD_BYTES
}

fn change_size_bytes((_, key, value): &Change) -> usize {
    key.len() + value.as_ref().map_or(0, Vec::len)
}

/// Splits `batch` into chunks of about `format.chunk_bytes`, preserving the order of its changes.
pub(super) fn split_into_chunks(
    batch: Batch,
    format: LargeBatchJournalFormat,
) -> impl Iterator<Item = Batch> {
    let mut changes = batch.changes.into_iter();
    std::iter::from_fn(move || {
        let mut chunk = Batch::default();
        let mut chunk_bytes = 0;
        while chunk_bytes < format.chunk_bytes {
            let Some(change) = changes.next() else { break };
            chunk_bytes += change_size_bytes(&change);
            chunk.changes.push(change);
        }
        (!chunk.changes.is_empty()).then_some(chunk)
    })
}

/// Writes `batch` to a journal file and syncs it. The file must be kept until the whole batch is applied and
/// synced.
pub(super) fn save_journal(path: &Path, previous_batch_number: u64, batch: &Batch) -> Result<(), StoreError> {
    write_journal_file(path, previous_batch_number, batch).map_err(io_error_mapper("saving a large batch"))
}

fn write_journal_file(path: &Path, previous_batch_number: u64, batch: &Batch) -> std::io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    let mut hasher = Xxh3::new();
    let mut put = |bytes: &[u8]| {
        hasher.update(bytes);
        file.write_all(bytes)
    };
    put(&previous_batch_number.to_be_bytes())?;
    for (tree, key, value) in &batch.changes {
        put(&[*tree as u8])?;
        put(&encode_length_prefix(key))?;
        put(key)?;
        put(&[u8::from(value.is_some())])?;
        let value = value.as_deref().unwrap_or_default();
        put(&encode_length_prefix(value))?;
        put(value)?;
    }
    let hash = hasher.digest128();
    file.write_all(&hash.to_be_bytes())?;
    file.into_inner()?.sync_all()?;
    path.parent().map_or(Ok(()), sync_directory)
}

fn encode_length_prefix(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes()
}

/// Reads a large batch from its journal file. Returns the sequence number of the batch that was applied just
/// before it, and the large batch itself. Returns `None` if the file is missing or incomplete, in which case
/// none of the large batch was applied.
pub(super) fn load_journal(path: &Path) -> Result<Option<(u64, Batch)>, StoreError> {
    match fs::read(path) {
        Ok(file) => Ok(decode_journal(&file)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error_mapper("reading a large batch")(error)),
    }
}

/// Converts an error that left a large batch partly applied into an I/O error, so that it counts as a disk
/// failure.
///
/// This also applies to corruption errors, which normally do not stop writes. After a partly applied batch,
/// the node must stop writing until the next startup completes the batch.
pub(super) fn convert_to_disk_failure_error(error: StoreError) -> StoreError {
    match error {
        error @ StoreError::Io { .. } => error,
        error => StoreError::Io { doing: "applying a large batch", detail: error.to_string() },
    }
}

/// Removes the journal file once its batch is fully applied and synced.
pub(super) fn remove_journal(path: &Path) -> Result<(), StoreError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(io_error_mapper("removing a large batch")(error))
        }
        _ => Ok(()),
    }
}

fn decode_journal(file: &[u8]) -> Option<(u64, Batch)> {
    let (content, hash) = file.split_last_chunk::<CHECKSUM_BYTES>()?;
    if xxh3_128(content).to_be_bytes() != *hash {
        return None;
    }
    let (previous_batch_number, mut rest) = content.split_first_chunk()?;
    let mut batch = Batch::default();
    while !rest.is_empty() {
        let [tree] = read_bytes(&mut rest, 1)? else { return None };
        let tree = Tree::ALL_TREES.into_iter().find(|it| *it as u8 == *tree)?;
        let key = read_length_prefixed(&mut rest)?.to_vec();
        let has_value = read_bytes(&mut rest, 1)? == [1];
        let value = read_length_prefixed(&mut rest)?;
        batch.changes.push((tree, key, has_value.then(|| value.to_vec())));
    }
    Some((u64::from_be_bytes(*previous_batch_number), batch))
}

fn read_bytes<'f>(rest: &mut &'f [u8], bytes: usize) -> Option<&'f [u8]> {
    let (taken, left) = rest.split_at_checked(bytes)?;
    *rest = left;
    Some(taken)
}

fn read_length_prefixed<'f>(rest: &mut &'f [u8]) -> Option<&'f [u8]> {
    let length = u32::from_be_bytes(read_bytes(rest, 4)?.try_into().ok()?);
    read_bytes(rest, usize::try_from(length).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_loads_complete_batch_or_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("BATCH");
        let mut batch = Batch::default();
        for number in 0..4_000_u32 {
            batch.put(Tree::Records, number.to_be_bytes(), vec![number as u8; 1_000]);
        }
        batch.remove(Tree::Partitions, b"gone".as_slice());
        assert!(is_large_batch(&batch) && load_journal(&path).unwrap().is_none());
        save_journal(&path, 17, &batch).unwrap();
        let (after, read) = load_journal(&path).unwrap().unwrap();
        assert!(after == 17 && read.changes == batch.changes);
        assert!(
            split_into_chunks(batch.clone(), CURRENT_JOURNAL_FORMAT).all(|piece| !is_large_batch(&piece))
        );
        let pieces: Vec<Batch> = split_into_chunks(batch.clone(), LEGACY_JOURNAL_FORMAT).collect();
        assert_eq!(pieces.len(), 4);
        assert!(pieces.into_iter().flat_map(|piece| piece.changes).eq(batch.changes));

        let mut bytes = fs::read(&path).unwrap();
        for at in [0, 9, 2_000_000, bytes.len() - 1] {
            bytes[at] ^= 1;
            assert!(super::decode_journal(&bytes).is_none(), "a corrupt journal must be rejected");
            bytes[at] ^= 1;
            assert!(super::decode_journal(&bytes[..at]).is_none(), "a truncated journal must be rejected");
        }
        remove_journal(&path).unwrap();
        remove_journal(&path).unwrap();
        assert!(load_journal(&path).unwrap().is_none());
    }
}
