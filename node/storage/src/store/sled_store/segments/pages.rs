//! Stores each segment in its own sled page.
//!
//! sled reads and rewrites whole pages, and splits a page of 17 keys after the ninth (`Node::split`). Each value
//! therefore follows nine empty *spacer* keys, which are inserted early, so that their page splits while it is small.
//! A sled key is a page number (8 bytes), and a byte that is 0 for the value and 1 to 9 for the spacers.
//!
//! Each group of segments is followed by a *summary*, a copy of their key lists. Startup reads only the summaries,
//! and a repair learns from them which keys a destroyed segment contained.

use std::ops::Range;

use sled::IVec;

use super::super::database::{SledDatabase, corruption};
use super::format::KeyList;
use crate::store::StoreError;

const SEGMENTS_PER_GROUP: u64 = 31;
const SPACERS_PER_PAGE: u8 = 9;
const PAGES_PREPARED_AHEAD: u64 = 3;
/// sled moves the remaining pages out of a half-empty part of its file. Values are deleted this many pages before
/// their spacers, which is more than such a part contains, so that it moves only empty pages.
const SPACER_DELETION_LAG_PAGES: u64 = 160;
/// The approximate size of what sled writes for a page's spacers and its parent page.
const PAGE_OVERHEAD_BYTES: u64 = 2_500;

fn page_of_segment(number: u64) -> u64 {
    number + number / SEGMENTS_PER_GROUP
}

fn page_of_summary(member: u64) -> u64 {
    page_of_segment(group_of(member).end) - 1
}

pub(super) fn group_of(number: u64) -> Range<u64> {
    let first = number - number % SEGMENTS_PER_GROUP;
    first..first + SEGMENTS_PER_GROUP
}

fn sled_key(page: u64, suffix: u8) -> [u8; 9] {
    let mut key = [suffix; 9];
    key[..8].copy_from_slice(&page.to_be_bytes());
    key
}

/// Estimates the disk space that a segment uses.
pub(super) fn stored_bytes(list: KeyList<'_>) -> u64 {
    (list.segment_bytes() + list.encoded.len()) as u64 + PAGE_OVERHEAD_BYTES
}

pub(super) fn missing_segment(number: u64) -> StoreError {
    corruption(format!("segment {number} is missing or invalid"))
}

pub(super) fn read_segment(database: &SledDatabase, number: u64) -> Result<Option<IVec>, StoreError> {
    database.get(&sled_key(page_of_segment(number), 0))
}

/// Splits a segment that should have the given number into its key list and its values.
pub(super) fn decode_segment(bytes: &[u8], number: u64) -> Result<(KeyList<'_>, &[u8]), StoreError> {
    KeyList::decode(bytes).filter(|(list, _)| list.number == number).ok_or_else(|| missing_segment(number))
}

/// Returns the encoded key lists from segment `first` to the end of its group, or to the first missing segment.
pub(super) fn read_key_lists(database: &SledDatabase, first: u64) -> Result<Vec<Vec<u8>>, StoreError> {
    let summary = database.get(&sled_key(page_of_summary(first), 0))?.unwrap_or_default();
    let mut summarized = KeyList::find_all(&summary).skip_while(|(list, _)| list.number < first).peekable();
    let mut lists = Vec::new();
    for number in first..group_of(first).end {
        if let Some((list, _)) = summarized.next_if(|(list, _)| list.number == number) {
            lists.push(list.encoded.to_vec());
            continue;
        }
        let Some(segment) = read_segment(database, number)? else { break };
        lists.push(decode_segment(&segment, number)?.0.encoded.to_vec());
    }
    Ok(lists)
}

/// Deletes all segments below `end`, including those that a crash has left behind.
pub(super) fn delete_segments_before(database: &SledDatabase, end: u64) -> Result<(), StoreError> {
    // This search also makes sled merge the empty pages that earlier deletions have left.
    let first_key = database.entries_from(&[]).next().transpose()?.unwrap_or_default().0;
    let Some(first_page) = first_key.first_chunk().copied().map(u64::from_be_bytes) else { return Ok(()) };
    for page in first_page..page_of_segment(end) {
        database.remove(&sled_key(page, 0))?;
        if page >= first_page + SPACER_DELETION_LAG_PAGES {
            for suffix in 1..=SPACERS_PER_PAGE {
                database.remove(&sled_key(page - SPACER_DELETION_LAG_PAGES, suffix))?;
            }
        }
    }
    Ok(())
}

/// Appends consecutive segments, and their summaries.
#[derive(Default)]
pub(in crate::store) struct PageWriter {
    first_unprepared_page: u64,
    /// The key lists of the newest segment's group.
    recent_key_lists: Vec<u8>,
}

impl PageWriter {
    pub(in crate::store) fn recent_key_lists(&self) -> &[u8] {
        &self.recent_key_lists
    }

    /// Returns the estimated disk space of the segment.
    pub(in crate::store) fn append(
        &mut self,
        database: &SledDatabase,
        number: u64,
        segment: &[u8],
    ) -> Result<u64, StoreError> {
        let (list, _) = decode_segment(segment, number)?;
        if number == group_of(number).start && !self.recent_key_lists.is_empty() {
            let summary = std::mem::take(&mut self.recent_key_lists);
            self.write_page(database, page_of_summary(number - 1), &summary)?;
        }
        self.write_page(database, page_of_segment(number), segment)?;
        self.remember(list);
        Ok(stored_bytes(list))
    }

    pub(super) fn remember(&mut self, list: KeyList<'_>) {
        if list.number == group_of(list.number).start {
            self.recent_key_lists.clear();
        }
        self.recent_key_lists.extend_from_slice(list.encoded);
    }

    fn write_page(&mut self, database: &SledDatabase, page: u64, value: &[u8]) -> Result<(), StoreError> {
        for ahead in page.max(self.first_unprepared_page)..page + PAGES_PREPARED_AHEAD {
            (1..=SPACERS_PER_PAGE).try_for_each(|suffix| database.insert(&sled_key(ahead, suffix), &[]))?;
        }
        self.first_unprepared_page = page + PAGES_PREPARED_AHEAD;
        database.insert(&sled_key(page, 0), value)
    }
}
