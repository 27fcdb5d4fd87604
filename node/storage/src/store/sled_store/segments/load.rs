//! Rebuilds the index from the key lists at startup.

use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;

use super::super::database::SledDatabase;
use super::format::{KeyList, OpenSegment, flag};
use super::index::{Index, Location};
use super::write::WriterState;
use super::{Memory, SegmentLog, pages};
use crate::store::StoreError;

impl SegmentLog {
    /// Opens the log in `database`. `last_synced` is `None` for a new database.
    pub(in crate::store) fn load(
        database: SledDatabase,
        last_synced: Option<KeyList<'_>>,
    ) -> Result<Self, StoreError> {
        let mut writer = WriterState::default();
        writer.oldest_in_use = last_synced.map_or(0, |list| list.oldest_in_use);
        let mut next = writer.oldest_in_use;
        let mut replay = Replay::default();
        loop {
            let group_end = pages::group_of(next).end;
            for encoded in pages::read_key_lists(&database, next)? {
                let (list, _) = pages::decode_segment(&encoded, next)?;
                replay.add_segment(list);
                writer.pages.remember(list);
                writer.stored_bytes += pages::stored_bytes(list);
                next += 1;
            }
            if next < group_end {
                break;
            }
        }
        if last_synced.is_some_and(|list| list.number >= next) {
            return Err(pages::missing_segment(next));
        }
        let memory = Memory { index: replay.index, open_segment: OpenSegment::new(next) };
        Ok(Self {
            database: Mutex::new(database.into()),
            writer: Mutex::new(writer),
            memory: RwLock::new(memory),
        })
    }
}

struct PendingChange {
    tree: u8,
    key: SmallVec<[u8; 24]>,
    location: Option<Location>,
}

#[derive(Default)]
struct Replay {
    index: Index,
    /// The changes of the batch whose last entry has not been seen yet.
    pending: Vec<PendingChange>,
}

impl Replay {
    fn add_segment(&mut self, list: KeyList<'_>) {
        for (position, entry) in (0..=u8::MAX).zip(list.entries()) {
            if entry.has(flag::BEGINS_BATCH) {
                self.pending.clear();
            }
            let piece_bytes = entry.value_range.len();
            if !entry.has(flag::HAS_PREVIOUS_PIECE) {
                let location = Location::new(list.number, position, piece_bytes);
                self.pending.push(PendingChange {
                    tree: entry.tree,
                    key: SmallVec::from_slice(entry.key),
                    location: (!entry.has(flag::REMOVAL)).then_some(location),
                });
            } else if let Some(PendingChange { location: Some(at), .. }) = self.pending.last_mut() {
                *at = Location::new(at.segment(list.number), at.position(), at.value_bytes() + piece_bytes);
            }
            if entry.has(flag::ENDS_BATCH) {
                self.pending.drain(..).for_each(|it| self.index.set(it.tree, &it.key, it.location));
            }
        }
    }
}
