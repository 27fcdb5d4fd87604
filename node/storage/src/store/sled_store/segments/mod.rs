//! A log of changes, packed into numbered segments, with an in-memory index.
//!
//! Session keys are hashes, so with one sled entry per record, nearly every write would read and rewrite a page.
//! Appending to the log reads nothing. Cleaning copies the live entries of the oldest segments to the end.
//!
//! sled keeps a prefix of its writes after a crash. Batches are atomic because startup ignores one whose last entry
//! is missing.
//!
//! A `Corrupt` error from this module means that the database needs a repair. The values that an earlier repair could
//! not save are [`StoredValue::Lost`] instead.

mod cleaning;
pub(super) mod format;
mod index;
mod load;
pub(super) mod pages;
mod read;
mod relocation;
mod write;

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

pub(super) use self::cleaning::CleaningRound;
use self::format::OpenSegment;
use self::index::Index;
pub(super) use self::read::StoredValue;
pub(super) use self::relocation::Relocation;
pub(super) use self::write::SegmentWriter;
use self::write::WriterState;
use super::database::SledDatabase;

pub(super) struct SegmentLog {
    database: Mutex<Arc<SledDatabase>>,
    // Lock order: `writer`, `memory`. The latter is never held during I/O, so reads do not wait for writes.
    writer: Mutex<WriterState>,
    memory: RwLock<Memory>,
}

struct Memory {
    index: Index,
    open_segment: OpenSegment,
}

impl SegmentLog {
    fn database(&self) -> Arc<SledDatabase> {
        self.database.lock().clone()
    }

    pub(super) fn live_bytes(&self) -> u64 {
        self.memory.read().index.live_bytes()
    }

    /// Returns the size of sled's file, which includes the space that it will reuse.
    pub(super) fn file_bytes(&self) -> Result<u64, crate::store::StoreError> {
        self.database().file_bytes()
    }
}
