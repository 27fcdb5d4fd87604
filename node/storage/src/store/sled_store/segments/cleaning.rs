//! Frees the oldest segments by copying their live entries to the end of the log.
//!
//! Cleaning goes strictly from old to new. It can therefore drop a removal, because no earlier value is left to revive.

use std::collections::VecDeque;
use std::path::Path;

use super::{SegmentWriter, pages};
use crate::store::StoreError;

/// Cleaned segments are deleted in steps of this size, because each step needs a sync.
const DELETION_STEP_BYTES: u64 = 8 << 20;
/// A step also cleans this multiple of what was written since the previous one, so that writes cannot outrun it.
const CLEANED_BYTES_PER_WRITTEN_BYTE: u64 = 3;

/// Cleans until the log has shrunk to a target size, or until it reaches the segments that were written meanwhile.
pub(in crate::store) struct CleaningRound {
    target_bytes: u64,
    end: u64,
    upcoming_key_lists: VecDeque<Vec<u8>>,
    stored_bytes_after_last_step: u64,
    undeleted_bytes: u64,
}

impl CleaningRound {
    pub(in crate::store) fn new(writer: &SegmentWriter<'_>, target_bytes: u64) -> Self {
        Self {
            target_bytes,
            end: writer.open_segment_number(),
            upcoming_key_lists: VecDeque::new(),
            stored_bytes_after_last_step: writer.stored_bytes(),
            undeleted_bytes: 0,
        }
    }

    /// Returns a round that cleans all segments below `end`.
    pub(in crate::store) fn up_to(writer: &SegmentWriter<'_>, end: u64) -> Self {
        Self { end: end.min(writer.open_segment_number()), ..Self::new(writer, 0) }
    }

    /// Cleans at least `step_bytes`, and returns whether the round has finished.
    pub(in crate::store) fn step(
        &mut self,
        writer: &mut SegmentWriter<'_>,
        directory: &Path,
        step_bytes: u64,
    ) -> Result<bool, StoreError> {
        let written_bytes = writer.stored_bytes().saturating_sub(self.stored_bytes_after_last_step);
        let goal = self.undeleted_bytes + step_bytes + written_bytes * CLEANED_BYTES_PER_WRITTEN_BYTE;
        while self.undeleted_bytes < goal && !self.has_finished(writer) {
            self.clean_oldest_segment(writer)?;
        }
        let has_finished = self.has_finished(writer);
        if has_finished || self.undeleted_bytes >= DELETION_STEP_BYTES {
            // The copies and the new start of the log must be durable before the originals are deleted.
            writer.sync(directory)?;
            pages::delete_segments_before(&writer.log.database(), writer.state.oldest_in_use)?;
            self.undeleted_bytes = 0;
        }
        self.stored_bytes_after_last_step = writer.stored_bytes();
        Ok(has_finished)
    }

    fn has_finished(&self, writer: &SegmentWriter<'_>) -> bool {
        writer.state.oldest_in_use >= self.end || writer.stored_bytes() <= self.target_bytes
    }

    fn clean_oldest_segment(&mut self, writer: &mut SegmentWriter<'_>) -> Result<(), StoreError> {
        let log = writer.log;
        let number = writer.state.oldest_in_use;
        if self.upcoming_key_lists.is_empty() {
            self.upcoming_key_lists = pages::read_key_lists(&log.database(), number)?.into();
        }
        let encoded = self.upcoming_key_lists.pop_front().unwrap_or_default();
        let (list, _) = pages::decode_segment(&encoded, number)?;
        let mut last_segment = None;
        for (position, entry) in (0..=u8::MAX).zip(list.entries()) {
            if log.locate(entry.tree, entry.key).is_some_and(|location| location.is_at(number, position)) {
                let value = log.read_value(entry.tree, entry.key, &mut last_segment)?;
                writer.append(entry.tree, entry.key, value)?;
            }
        }
        writer.end_batch();
        let freed_bytes = pages::stored_bytes(list);
        writer.state.oldest_in_use += 1;
        writer.state.stored_bytes -= freed_bytes;
        writer.state.is_synced = false;
        self.undeleted_bytes += freed_bytes;
        Ok(())
    }
}
