//! Copies a database of data formats 1 to 8 into segments.
//!
//! The old database is only read, and is deleted last. Each tree is copied in key order, so an interrupted migration
//! resumes at the last key that the new database has.

mod legacy_database;

use std::path::Path;

use self::legacy_database::{JOURNALS, LegacyDatabase, SYNCED_FILE};
use super::directory::{DataDirectory, DatabaseRole, LEGACY_DATABASE_PREFIX, LegacyLayout};
use super::progress::ProgressLog;
use super::recovery;
use super::segments::{SegmentLog, StoredValue};
use crate::store::files::{list_file_names, remove_if_present};
use crate::store::keys::RecordKey;
use crate::store::log_files::LogFiles;
use crate::store::{Batch, StoreError, Tree};

/// The most work that a power loss can undo.
const BYTES_PER_SYNC: u64 = 64 << 20;

pub(super) fn migrate(
    directory: &DataDirectory,
    layout: &LegacyLayout,
    cache_bytes: u64,
) -> Result<SegmentLog, StoreError> {
    let legacy = LegacyDatabase::open(&directory.path, &layout.database_name, cache_bytes)?;
    // An earlier release must not change the old database once a part of it has been copied.
    directory.save_format(Some(layout))?;
    let path = directory.database_path(DatabaseRole::Unfinished);
    let segments = match recovery::open_existing(&path, cache_bytes) {
        Err(StoreError::Corrupt { .. }) => recovery::create(&path, cache_bytes)?,
        resumed => resumed?,
    };
    for tree in Tree::ALL_TREES.into_iter().filter(|tree| *tree != Tree::Log) {
        copy_tree(&legacy, tree, &segments, &path)?;
    }
    // Applying these changes again after an interruption gives the same result.
    let (log_changes, changes) = legacy
        .unapplied_changes(&directory.path)?
        .changes
        .into_iter()
        .partition(|(tree, ..)| *tree == Tree::Log);
    if layout.contains_log {
        copy_log(&legacy, Batch { changes: log_changes }, &directory.log_path())?;
    }
    let mut writer = segments.writer();
    writer.extend_batch(Batch { changes })?;
    writer.end_batch();
    writer.sync(&path)?;
    drop(writer);
    directory.rename_database(DatabaseRole::Unfinished, DatabaseRole::Current)?;
    directory.save_format(None)?;
    sojourn_base::info!(bytes = segments.live_bytes(), "migrated the database to data format 9");
    Ok(segments)
}

fn copy_tree(
    legacy: &LegacyDatabase,
    tree: Tree,
    segments: &SegmentLog,
    path: &Path,
) -> Result<(), StoreError> {
    let from = segments.last_key_before(tree, &[u8::MAX; RecordKey::ENCODED_BYTES]).unwrap_or_default();
    let mut progress = ProgressLog::new("migrating the sessions to data format 9");
    let mut writer = segments.writer();
    let mut synced_bytes = writer.stored_bytes();
    legacy.for_each_entry(tree, &from, |key, value| {
        // The byte after the partition number is the first byte of a hash, and determines the partition.
        if let (Tree::Records, [_, _, position, ..]) = (tree, key) {
            progress.report((*position).into(), 1 << u8::BITS);
        }
        writer.append(tree as u8, key, Some(value))?;
        writer.end_batch();
        if writer.stored_bytes() >= synced_bytes + BYTES_PER_SYNC {
            writer.sync(path)?;
            synced_bytes = writer.stored_bytes();
        }
        Ok(())
    })
}

/// Moves the replication log out of the database, where data formats 1 and 2 stored it.
fn copy_log(legacy: &LegacyDatabase, last_changes: Batch, path: &Path) -> Result<(), StoreError> {
    remove_if_present(path)?;
    let log = LogFiles::open(path)?;
    legacy.for_each_entry(Tree::Log, &[], |key, block| {
        let StoredValue::Intact(block) = block else {
            // Peers have this block's entries, so it can be dropped, as at any other startup.
            sojourn_base::warn!("skipping a corrupt log block");
            return Ok(());
        };
        log.apply(Batch { changes: vec![(Tree::Log, key.to_vec(), Some(block))] })
    })?;
    log.apply(last_changes)?;
    log.sync()
}

/// Deletes what a finished migration has replaced.
pub(super) fn remove_legacy_files(directory: &DataDirectory) -> Result<(), StoreError> {
    for name in list_file_names(&directory.path)? {
        let is_journal = JOURNALS.iter().any(|(journal, _)| name == *journal);
        if is_journal || name == SYNCED_FILE || name.starts_with(LEGACY_DATABASE_PREFIX) {
            remove_if_present(&directory.path.join(name))?;
        }
    }
    Ok(())
}
