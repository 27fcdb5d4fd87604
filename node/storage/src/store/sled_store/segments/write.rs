//! Appends batches to the log, and syncs it.

use std::path::Path;

use parking_lot::MutexGuard;

use super::super::recovery::sync_mark::SyncMark;
use super::format::{KEY_BYTES_MAX, PIECE_BYTES_MAX, flag};
use super::index::Location;
use super::pages::PageWriter;
use super::{SegmentLog, StoredValue};
use crate::store::{Batch, StoreError};

#[derive(Default)]
pub(super) struct WriterState {
    pub(super) pages: PageWriter,
    pub(super) oldest_in_use: u64,
    /// The estimated disk space of the segments in use.
    pub(super) stored_bytes: u64,
    pub(super) is_synced: bool,
    is_in_batch: bool,
}

/// Exclusive access to the end of the log. After an error, the log must not be written again.
pub(in crate::store) struct SegmentWriter<'a> {
    pub(super) log: &'a SegmentLog,
    pub(super) state: MutexGuard<'a, WriterState>,
}

impl SegmentLog {
    pub(in crate::store) fn writer(&self) -> SegmentWriter<'_> {
        SegmentWriter { log: self, state: self.writer.lock() }
    }
}

impl SegmentWriter<'_> {
    pub(in crate::store) fn stored_bytes(&self) -> u64 {
        self.state.stored_bytes
    }

    pub(in crate::store) fn open_segment_number(&self) -> u64 {
        self.log.memory.read().open_segment.number
    }

    /// Adds changes to the current batch. Reads see them immediately.
    pub(in crate::store) fn extend_batch(&mut self, part: Batch) -> Result<(), StoreError> {
        if part.changes.iter().any(|(_, key, _)| key.len() > KEY_BYTES_MAX) {
            return Err(StoreError::Unusable { detail: format!("a key exceeds {KEY_BYTES_MAX} bytes") });
        }
        part.changes
            .into_iter()
            .try_for_each(|(tree, key, value)| self.append(tree as u8, &key, value.map(StoredValue::Intact)))
    }

    pub(in crate::store) fn append(
        &mut self,
        tree: u8,
        key: &[u8],
        value: Option<StoredValue>,
    ) -> Result<(), StoreError> {
        let (kind, bytes): (u8, &[u8]) = match &value {
            None if self.log.locate(tree, key).is_none() => return Ok(()),
            None => (flag::REMOVAL, &[]),
            Some(StoredValue::Lost) => (flag::LOST, &[]),
            Some(StoredValue::Intact(bytes)) => (0, bytes),
        };
        let was_in_batch = std::mem::replace(&mut self.state.is_in_batch, true);
        self.state.is_synced = false;
        let mut flags = kind | if was_in_batch { 0 } else { flag::BEGINS_BATCH };
        let mut location = None;
        let mut rest = bytes;
        loop {
            // A piece of the maximum size fills its segment, so the next piece begins a new one.
            if self.log.memory.read().open_segment.is_full() {
                self.store_open_segment()?;
            }
            let piece;
            (piece, rest) = rest.split_at(rest.len().min(PIECE_BYTES_MAX));
            flags |= if rest.is_empty() { 0 } else { flag::HAS_NEXT_PIECE };
            let mut memory = self.log.memory.write();
            let position = memory.open_segment.push(flags, tree, key, piece);
            location.get_or_insert(Location::new(memory.open_segment.number, position, bytes.len()));
            if rest.is_empty() {
                memory.index.set(tree, key, location.filter(|_| value.is_some()));
                return Ok(());
            }
            flags = flag::HAS_PREVIOUS_PIECE;
        }
    }

    pub(in crate::store) fn end_batch(&mut self) {
        // The last entry is still in memory, because a full segment is stored only before the next entry.
        if std::mem::take(&mut self.state.is_in_batch) {
            self.log.memory.write().open_segment.end_batch();
        }
    }

    /// Makes all batches durable. `directory` is the current path of the database.
    pub(in crate::store) fn sync(&mut self, directory: &Path) -> Result<(), StoreError> {
        if !self.state.is_synced {
            self.store_open_segment()?;
            self.log.database().sync()?;
            SyncMark::save(directory, &self.state.pages)?;
            self.state.is_synced = true;
        }
        Ok(())
    }

    fn store_open_segment(&mut self) -> Result<(), StoreError> {
        let memory = self.log.memory.read();
        let number = memory.open_segment.number;
        let segment = memory.open_segment.encode(self.state.oldest_in_use);
        drop(memory);
        let stored_bytes = self.state.pages.append(&self.log.database(), number, &segment)?;
        self.state.stored_bytes += stored_bytes;
        self.log.memory.write().open_segment.advance();
        Ok(())
    }
}
