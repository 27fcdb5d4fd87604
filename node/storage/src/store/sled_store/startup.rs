//! Opens the database at startup.

use super::directory::{DataDirectory, DatabaseRole};
use super::migration;
use super::recovery::{create, identity, open_existing, repair};
use super::segments::{Relocation, SegmentLog};
use crate::store::StoreError;
use crate::store::files::remove_if_present;

/// Opens the directory's database, after creating, migrating or repairing it if necessary.
pub(super) fn open_database(directory: &DataDirectory, cache_bytes: u64) -> Result<SegmentLog, StoreError> {
    Relocation::recover(directory)?;
    let current = directory.database_path(DatabaseRole::Current);
    let segments = if let Some(legacy) = &directory.legacy_layout {
        migration::migrate(directory, legacy, cache_bytes)?
    } else if directory.has_database(DatabaseRole::Current)? {
        // A crash may have interrupted the last step of a repair.
        directory.archive_corrupt_database()?;
        match open_existing(&current, cache_bytes) {
            Err(error @ StoreError::Corrupt { .. }) => {
                directory.set_database_aside(&error)?;
                repair(directory, cache_bytes)?
            }
            opened => opened?,
        }
    } else if directory.has_database(DatabaseRole::Corrupt)? || directory.contains(identity::FILE_NAME)? {
        repair(directory, cache_bytes)?
    } else {
        let segments = create(&directory.database_path(DatabaseRole::Unfinished), cache_bytes)?;
        directory.rename_database(DatabaseRole::Unfinished, DatabaseRole::Current)?;
        segments
    };
    migration::remove_legacy_files(directory)?;
    remove_if_present(&directory.database_path(DatabaseRole::Unfinished))?;
    Ok(segments)
}
