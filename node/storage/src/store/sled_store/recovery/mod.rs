//! Verifies the database, and repairs it if it is corrupt.
//!
//! A corrupt database is renamed first, which works on a full disk, and is never written again. Its replacement is
//! built under another name, so that an interrupted repair simply starts over.

pub(super) mod identity;
pub(super) mod log_range;
mod salvage;
mod sled_file;
pub(super) mod sync_mark;

use std::path::Path;

use self::sync_mark::SyncMark;
use super::database::{SledDatabase, corruption};
use super::directory::{DataDirectory, DatabaseRole};
use super::segments::SegmentLog;
use crate::store::files::remove_if_present;
use crate::store::keys::REBUILD_MARKER_KEY;
use crate::store::{StoreError, Tree};

pub(super) fn open_existing(path: &Path, cache_bytes: u64) -> Result<SegmentLog, StoreError> {
    let mark = SyncMark::read(path)?;
    let last_synced =
        mark.last_synced().ok_or_else(|| corruption("its sync mark is unreadable".to_owned()))?;
    sled_file::verify(path, last_synced.number)?;
    let segments = SegmentLog::load(SledDatabase::open(path, cache_bytes)?, Some(last_synced))?;
    // Startup needs these values, so their corruption must be found now, while it can still be repaired.
    for tree in identity::TREES.into_iter().chain([Tree::Partitions]) {
        segments.scan(tree, &[], None, usize::MAX)?;
    }
    // The segments beyond the mark now count as durable.
    segments.writer().sync(path)?;
    Ok(segments)
}

/// Creates an empty database, replacing anything at `path`.
pub(super) fn create(path: &Path, cache_bytes: u64) -> Result<SegmentLog, StoreError> {
    remove_if_present(path)?;
    let segments = SegmentLog::load(SledDatabase::open(path, cache_bytes)?, None)?;
    segments.writer().sync(path)?;
    Ok(segments)
}

pub(super) fn repair(directory: &DataDirectory, cache_bytes: u64) -> Result<SegmentLog, StoreError> {
    let source = directory.database_path(DatabaseRole::Corrupt);
    let target = directory.database_path(DatabaseRole::Unfinished);
    remove_if_present(&target)?;
    let database = SledDatabase::open(&target, cache_bytes)?;
    let salvage = salvage::copy_segments(&source, &database, &target)?;
    let segments = SegmentLog::load(database, SyncMark::read(&target)?.last_synced())?;
    let mut batch = identity::restoration(&directory.path, &segments, salvage.has_all_key_lists)?;
    if !salvage.has_all_key_lists {
        batch.put(Tree::Meta, REBUILD_MARKER_KEY, []);
    }
    let mut writer = segments.writer();
    writer.extend_batch(batch)?;
    writer.end_batch();
    writer.sync(&target)?;
    drop(writer);
    directory.rename_database(DatabaseRole::Unfinished, DatabaseRole::Current)?;
    if salvage.has_all_key_lists && salvage.corrupt_value_count == 0 {
        remove_if_present(&source)?;
        sojourn_base::warn!("repaired the database without any loss");
    } else {
        let original = directory.archive_corrupt_database()?.unwrap_or_default();
        sojourn_base::warn!(
            corrupt_values = salvage.corrupt_value_count,
            needs_rebuild = !salvage.has_all_key_lists,
            original = %original.display(),
            "repaired the database; the lost records will be fetched from other replicas"
        );
    }
    Ok(segments)
}
