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

use super::super::files::{io, sync_directory};
use super::super::{Batch, Change, StoreError, Tree};

/// The size above which a batch is applied in chunks, in bytes.
///
/// sled's temporary allocations for a batch permanently fragment the heap between cached records. With 1.5 MB
/// batches, that wastes a tenth of a node's memory.
const LARGE_BYTES: usize = 512 << 10;
const HASH_BYTES: usize = 16;

/// A journal file name and the chunk size that goes with it.
///
/// Recovery counts the chunks that were applied before a crash, possibly by another release. Each chunk size
/// therefore has its own file name.
#[derive(Clone, Copy)]
pub(super) struct Form {
    pub(super) file: &'static str,
    piece_bytes: usize,
}

pub(super) const CURRENT: Form = Form { file: "BATCH-5", piece_bytes: 64 << 10 };
/// The journal format of releases before data format 5.
pub(super) const BEFORE_FORMAT_5: Form = Form { file: "BATCH", piece_bytes: 1 << 20 };

/// Returns whether `batch` is large enough to be applied in chunks.
pub(super) fn is_large(batch: &Batch) -> bool {
    batch.changes.iter().map(bytes).sum::<usize>() > LARGE_BYTES
}

fn bytes((_, key, value): &Change) -> usize {
    key.len() + value.as_ref().map_or(0, Vec::len)
}

/// Splits `batch` into chunks of about `format.chunk_bytes`, preserving the order of its changes.
pub(super) fn pieces(batch: Batch, form: Form) -> impl Iterator<Item = Batch> {
    let mut changes = batch.changes.into_iter();
    std::iter::from_fn(move || {
        let (mut piece, mut piece_bytes) = (Batch::default(), 0);
        while piece_bytes < form.piece_bytes {
            let Some(change) = changes.next() else { break };
            piece_bytes += bytes(&change);
            piece.changes.push(change);
        }
        (!piece.changes.is_empty()).then_some(piece)
    })
}

/// Writes `batch` to a journal file and syncs it. The file must be kept until the whole batch is applied and
/// synced.
pub(super) fn keep(path: &Path, after: u64, batch: &Batch) -> Result<(), StoreError> {
    write(path, after, batch).map_err(io("saving a large batch"))
}

fn write(path: &Path, after: u64, batch: &Batch) -> std::io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    let mut hasher = Xxh3::new();
    let mut put = |bytes: &[u8]| {
        hasher.update(bytes);
        file.write_all(bytes)
    };
    put(&after.to_be_bytes())?;
    for (tree, key, value) in &batch.changes {
        put(&[*tree as u8])?;
        put(&length(key))?;
        put(key)?;
        put(&[u8::from(value.is_some())])?;
        let value = value.as_deref().unwrap_or_default();
        put(&length(value))?;
        put(value)?;
    }
    let hash = hasher.digest128();
    file.write_all(&hash.to_be_bytes())?;
    file.into_inner()?.sync_all()?;
    path.parent().map_or(Ok(()), sync_directory)
}

fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes()
}

/// Reads a journaled batch and the number of the batch that preceded it. Returns `None` if the journal is
/// missing or incomplete, in which case none of the batch was applied.
pub(super) fn kept(path: &Path) -> Result<Option<(u64, Batch)>, StoreError> {
    match fs::read(path) {
        Ok(file) => Ok(read(&file)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io("reading a large batch")(error)),
    }
}

/// Converts an error that left a large batch partly applied into an I/O error.
///
/// Even corruption then counts as a disk failure. Unlike with a single corrupt record, the node must stop
/// writing until the next startup completes the batch.
pub(super) fn interrupted(error: StoreError) -> StoreError {
    match error {
        error @ StoreError::Io { .. } => error,
        error => StoreError::Io { doing: "applying a large batch", detail: error.to_string() },
    }
}

/// Removes the journal file once its batch is fully applied and synced.
pub(super) fn forget(path: &Path) -> Result<(), StoreError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io("removing a large batch")(error)),
        _ => Ok(()),
    }
}

fn read(file: &[u8]) -> Option<(u64, Batch)> {
    let (content, hash) = file.split_last_chunk::<HASH_BYTES>()?;
    if xxh3_128(content).to_be_bytes() != *hash {
        return None;
    }
    let (after, mut rest) = content.split_first_chunk()?;
    let mut batch = Batch::default();
    while !rest.is_empty() {
        let [tree] = take(&mut rest, 1)? else { return None };
        let tree = Tree::ALL.into_iter().find(|it| *it as u8 == *tree)?;
        let key = take_counted(&mut rest)?.to_vec();
        let has_value = take(&mut rest, 1)? == [1];
        let value = take_counted(&mut rest)?;
        batch.changes.push((tree, key, has_value.then(|| value.to_vec())));
    }
    Some((u64::from_be_bytes(*after), batch))
}

fn take<'f>(rest: &mut &'f [u8], bytes: usize) -> Option<&'f [u8]> {
    let (taken, left) = rest.split_at_checked(bytes)?;
    *rest = left;
    Some(taken)
}

fn take_counted<'f>(rest: &mut &'f [u8]) -> Option<&'f [u8]> {
    let length = u32::from_be_bytes(take(rest, 4)?.try_into().ok()?);
    take(rest, usize::try_from(length).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_kept_whole_or_not_at_all() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("BATCH");
        let mut batch = Batch::default();
        for number in 0..4_000_u32 {
            batch.put(Tree::Records, number.to_be_bytes(), vec![number as u8; 1_000]);
        }
        batch.remove(Tree::Partitions, b"gone".as_slice());
        assert!(is_large(&batch) && kept(&path).unwrap().is_none());
        keep(&path, 17, &batch).unwrap();
        let (after, read) = kept(&path).unwrap().unwrap();
        assert!(after == 17 && read.changes == batch.changes);
        assert!(pieces(batch.clone(), CURRENT).all(|piece| !is_large(&piece)));
        let pieces: Vec<Batch> = pieces(batch.clone(), BEFORE_FORMAT_5).collect();
        assert_eq!(pieces.len(), 4);
        assert!(pieces.into_iter().flat_map(|piece| piece.changes).eq(batch.changes));

        let mut bytes = fs::read(&path).unwrap();
        for at in [0, 9, 2_000_000, bytes.len() - 1] {
            bytes[at] ^= 1;
            assert!(super::read(&bytes).is_none(), "a damaged batch passes for whole");
            bytes[at] ^= 1;
            assert!(super::read(&bytes[..at]).is_none(), "a part passes for the whole");
        }
        forget(&path).unwrap();
        forget(&path).unwrap();
        assert!(kept(&path).unwrap().is_none());
    }
}
