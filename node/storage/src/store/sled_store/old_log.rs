//! Takes over the log from the database, where formats 1 and 2 kept it.

use super::super::keys::BlockKey;
use super::super::log_files::LogFiles;
use super::super::{Batch, Store, StoreError, Tree};
use super::database::Database;
use super::directory::{Directory, remove_directory};
use super::{SledStore, layout};

/// Blocks that are copied or removed at once.
const PAGE_BLOCKS: usize = 64;

/// Opens the log, and copies the blocks of the database into it if that has yet to be done. The database still has
/// them until [`SledStore::remove_old_log`]: a crash on the way leaves one complete log, and `CURRENT` says which.
pub(super) fn open_log(directory: &Directory, database: &Database) -> Result<LogFiles, StoreError> {
    if !directory.has_log_in_database() {
        return LogFiles::open(&directory.log());
    }
    // What an attempt before this one has left.
    remove_directory(&directory.log())?;
    let log = LogFiles::open(&directory.log())?;
    let mut from = Vec::new();
    loop {
        let keys = layout::keys(database, Tree::Log, &from, &BlockKey::end(), PAGE_BLOCKS)?;
        let Some(last) = keys.last() else { break };
        from = [last.as_slice(), &[0]].concat();
        let mut batch = Batch::default();
        for key in keys {
            match layout::get(database, Tree::Log, &key)? {
                Some(Some(block)) => batch.put(Tree::Log, key, block),
                // As at every start: peers hold what was in it.
                _ => sojourn_base::warn!("skipping a corrupt log block"),
            }
        }
        log.apply(batch)?;
    }
    log.sync()?;
    directory.log_taken_over()?;
    Ok(log)
}

impl SledStore {
    /// Removes what the database still has of a log that was taken over.
    pub(super) fn remove_old_log(&self) -> Result<(), StoreError> {
        loop {
            let keys = layout::keys(&self.current.read(), Tree::Log, &[], &BlockKey::end(), PAGE_BLOCKS)?;
            if keys.is_empty() {
                return Ok(());
            }
            let mut batch = Batch::default();
            keys.into_iter().for_each(|key| batch.remove(Tree::Log, key));
            self.apply_to_database(batch)?;
            self.sync()?;
        }
    }
}
