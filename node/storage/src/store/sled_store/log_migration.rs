//! Migrates the log out of the database, where data formats 1 and 2 stored it.

use super::super::keys::LogBlockKey;
use super::super::log_files::LogFiles;
use super::super::{Batch, Store, StoreError, Tree};
use super::database::SledDatabase;
use super::directory::{DataDirectory, remove_directory};
use super::{SledStore, layout};

/// The number of log blocks per batch when the replication log is migrated from the database to separate
/// files.
const LOG_BLOCKS_PER_MIGRATION_BATCH: usize = 64;

/// Opens the replication log's files. If an earlier release stored the log inside the database, first copies
/// the log to the files.
///
/// The database keeps its copy until [`SledStore::remove_migrated_log_blocks`] runs, so a crash always leaves
/// a complete log. The directory's `CURRENT` file records whether the database or the files contain it.
pub(super) fn open_or_migrate_log_files(
    directory: &DataDirectory,
    database: &SledDatabase,
) -> Result<LogFiles, StoreError> {
    if !directory.needs_log_migration() {
        return LogFiles::open(&directory.log_path());
    }
    // Discard whatever an interrupted migration left behind.
    remove_directory(&directory.log_path())?;
    let log = LogFiles::open(&directory.log_path())?;
    let mut from = Vec::new();
    loop {
        let keys = layout::scan_keys(
            database,
            Tree::Log,
            &from,
            &LogBlockKey::upper_bound(),
            LOG_BLOCKS_PER_MIGRATION_BATCH,
        )?;
        let Some(last) = keys.last() else { break };
        from = [last.as_slice(), &[0]].concat();
        let mut batch = Batch::default();
        for key in keys {
            match layout::read_value(database, Tree::Log, &key)? {
                Some(Some(block)) => batch.put(Tree::Log, key, block),
                // Peers have this block's entries, so it can be dropped, as at any other startup.
                _ => sojourn_base::warn!("skipping a corrupt log block"),
            }
        }
        log.apply(batch)?;
    }
    log.sync()?;
    directory.mark_log_migrated()?;
    Ok(log)
}

impl SledStore {
    /// Removes the replication log's old blocks from the database, after they have been copied to the log
    /// files.
    pub(super) fn remove_migrated_log_blocks(&self) -> Result<(), StoreError> {
        loop {
            let keys = layout::scan_keys(
                &self.database.read(),
                Tree::Log,
                &[],
                &LogBlockKey::upper_bound(),
                LOG_BLOCKS_PER_MIGRATION_BATCH,
            )?;
            if keys.is_empty() {
                return Ok(());
            }
            let mut batch = Batch::default();
            keys.into_iter().for_each(|key| batch.remove(Tree::Log, key));
            self.apply_to_database(batch, &|_| ())?;
            self.sync()?;
        }
    }
}
