//! The file that records how far the segments are synced.
//!
//! sled cannot distinguish a corrupt end of its file from an interrupted write. The mark can. It consists of the newest key
//! lists, which no summary has yet, so a repair also learns from it which keys were lost.

use std::path::Path;

use super::super::segments::format::KeyList;
use super::super::segments::pages::PageWriter;
use crate::store::StoreError;
use crate::store::files::{read_if_present, replace_file};

pub(super) const FILE_NAME: &str = "SYNCED";

pub(in crate::store) struct SyncMark(Vec<u8>);

impl SyncMark {
    pub(in crate::store) fn save(directory: &Path, pages: &PageWriter) -> Result<(), StoreError> {
        // With two copies, a flipped bit cannot move the mark back.
        replace_file(directory, FILE_NAME, &pages.recent_key_lists().repeat(2))
    }

    pub(super) fn read(directory: &Path) -> Result<Self, StoreError> {
        Ok(Self(read_if_present(&directory.join(FILE_NAME))?.unwrap_or_default()))
    }

    /// Returns the key list of the last synced segment, or `None` if the mark was destroyed.
    pub(super) fn last_synced(&self) -> Option<KeyList<'_>> {
        KeyList::find_all(&self.0).map(|(list, _)| list).max_by_key(|list| list.number)
    }
}
