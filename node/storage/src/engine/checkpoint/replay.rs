//! Replays the log at startup, by merging the entries that the last checkpoint does not include.

use bytes::Bytes;
use sojourn_model::session::Session;

use crate::engine::disk::corrupt;
use crate::engine::error::EngineError;
use crate::engine::log::{LogEntry, read_block};
use crate::engine::partition::{Loaded, Lookup, PartitionState};
use crate::engine::remote::merge::{Change, Merged};
use crate::engine::shared::{Cell, Shared};
use crate::store::StoreError;

impl Shared {
    /// Applies the entries in `blocks`, to bring all partitions from their last checkpoint to the end of the
    /// log.
    pub(super) fn replay(&self, blocks: impl Iterator<Item = u64>) -> Result<(), EngineError> {
        for number in blocks {
            let Some(block) = read_block(&*self.store, number)? else { continue };
            for entry in block.entries() {
                let (_, cell) = self.cell_of(&entry.key)?;
                self.replay_entry(cell, &entry.to_entry(), number)?;
            }
        }
        Ok(())
    }

    fn replay_entry(&self, cell: &Cell, entry: &LogEntry, block: u64) -> Result<(), EngineError> {
        self.with(cell, |state| {
            // Skip entries from before the partition was released. They are only waiting to be deleted.
            if state.is_left_in(block) {
                return Ok(());
            }
            // Index the entry even if the checkpoint includes it, because peers may still need it for
            // catch-up.
            state.index.add(entry.dot(), block);
            // A checkpoint writes the version vector and the records atomically, so the records already
            // contain every entry that the vector covers.
            if state.vectors.contains(entry.dot()) {
                return Ok(());
            }
            state.vectors.add(entry.dot());
            state.logged(block);
            let fragment = Session::decode(&entry.fragment, &self.decode).map_err(|error| {
                StoreError::Corrupt { place: format!("log block {block}"), detail: error.to_string() }
            })?;
            if sojourn_model::injected_bug!(ReplayDropsRevocations) && fragment.body().is_none() {
                return Ok(());
            }
            if let Some(patch) = self.patch_for(state, &entry.key, &fragment) {
                self.apply_patch(state, entry.key, patch, &fragment);
                return Ok(());
            }
            let held = self.held_state(state, entry)?;
            match self.merge_encoded(held, fragment) {
                Ok(Merged::Changed(Change { held, state: merged, is_partial, changed, .. })) => {
                    state.replace(entry.key, held.as_ref(), Some(merged), is_partial, changed);
                    Ok(())
                }
                Ok(Merged::Unchanged | Merged::TooLate | Merged::Cold { .. }) => Ok(()),
                Err(error) => Err(corrupt(error)),
            }
        })
    }

    /// Returns the current state of the record that `entry` changes, and loads it from the store if
    /// necessary. Blocks on disk I/O.
    fn held_state(&self, state: &mut PartitionState, entry: &LogEntry) -> Result<Option<Bytes>, StoreError> {
        let mut loaded = None;
        loop {
            match state.look_up(&entry.key, loaded.as_ref()) {
                Lookup::Held(held) => return Ok(Some(held)),
                Lookup::Absent | Lookup::Quarantined => return Ok(None),
                Lookup::Cold { evictions } => {
                    let stored = self.stored_record(entry.key)?;
                    loaded = Some(Loaded { key: entry.key, stored, evictions });
                }
            }
        }
    }
}
