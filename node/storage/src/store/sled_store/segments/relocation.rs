//! Moves the segments to a new sled database, because sled reuses the free space in its file but rarely returns it.

use std::sync::Arc;

use super::super::database::SledDatabase;
use super::super::directory::{DataDirectory, DatabaseRole};
use super::super::recovery::sync_mark::SyncMark;
use super::SegmentWriter;
use super::pages::{self, PageWriter};
use crate::store::StoreError;
use crate::store::files::remove_if_present;

/// A step also copies this multiple of what was written since the previous one, so that writes cannot outrun it.
const COPIED_BYTES_PER_WRITTEN_BYTE: u64 = 3;

/// Segments keep their numbers and never change, so the index stays valid. Nothing may be cleaned meanwhile.
pub(in crate::store) struct Relocation {
    target: Arc<SledDatabase>,
    pages: PageWriter,
    next: u64,
    stored_bytes_at_last_step: u64,
}

pub(in crate::store) struct ReplacedDatabase(Arc<SledDatabase>);

impl ReplacedDatabase {
    /// Deleting a large file can take seconds, so the caller should not block writes meanwhile.
    pub(in crate::store) fn delete(self, directory: &DataDirectory) -> Result<(), StoreError> {
        drop(self.0);
        remove_if_present(&directory.database_path(DatabaseRole::Replaced))
    }
}

impl Relocation {
    pub(in crate::store) fn start(
        writer: &SegmentWriter<'_>,
        directory: &DataDirectory,
        cache_bytes: u64,
    ) -> Result<Self, StoreError> {
        let target = SledDatabase::open(&directory.database_path(DatabaseRole::Unfinished), cache_bytes)?;
        Ok(Self {
            target: target.into(),
            pages: PageWriter::default(),
            next: writer.state.oldest_in_use,
            stored_bytes_at_last_step: writer.stored_bytes(),
        })
    }

    /// Copies at least `step_bytes`. Returns the old database once the new one has replaced it.
    pub(in crate::store) fn step(
        &mut self,
        writer: &mut SegmentWriter<'_>,
        directory: &DataDirectory,
        step_bytes: u64,
    ) -> Result<Option<ReplacedDatabase>, StoreError> {
        let end = writer.open_segment_number();
        let written_bytes = writer.stored_bytes().saturating_sub(self.stored_bytes_at_last_step);
        self.stored_bytes_at_last_step = writer.stored_bytes();
        let mut copied_bytes = 0;
        while self.next < end {
            if copied_bytes >= step_bytes + written_bytes * COPIED_BYTES_PER_WRITTEN_BYTE {
                return Ok(None);
            }
            let segment = pages::read_segment(&writer.log.database(), self.next)?.unwrap_or_default();
            copied_bytes += self.pages.append(&self.target, self.next, &segment)?;
            self.next += 1;
        }
        self.target.sync()?;
        SyncMark::save(&directory.database_path(DatabaseRole::Unfinished), &self.pages)?;
        directory.rename_database(DatabaseRole::Current, DatabaseRole::Replaced)?;
        directory.rename_database(DatabaseRole::Unfinished, DatabaseRole::Current)?;
        let replaced = std::mem::replace(&mut *writer.log.database.lock(), self.target.clone());
        writer.state.pages = std::mem::take(&mut self.pages);
        Ok(Some(ReplacedDatabase(replaced)))
    }

    /// Leaves one database after a crash in the last step, in which both are complete.
    pub(in crate::store) fn recover(directory: &DataDirectory) -> Result<(), StoreError> {
        if directory.has_database(DatabaseRole::Replaced)?
            && directory.has_database(DatabaseRole::Unfinished)?
        {
            directory.rename_database(DatabaseRole::Unfinished, DatabaseRole::Current)?;
        }
        remove_if_present(&directory.database_path(DatabaseRole::Replaced))
    }
}
