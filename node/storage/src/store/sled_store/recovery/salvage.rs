//! Copies the segments of a corrupt database to a new one.
//!
//! sled stores values verbatim, and within one extent. Searching its file for key lists therefore works even if sled
//! cannot open it. A key list without its values, such as one in a summary, still shows which keys were lost.

use std::collections::BTreeMap;
use std::path::Path;

use super::super::database::{DATA_FILE, EXTENT_BYTES, SledDatabase};
use super::super::progress::ProgressLog;
use super::super::segments::format::{KeyList, OpenSegment};
use super::super::segments::pages::PageWriter;
use super::sled_file::ExtentReader;
use super::sync_mark::{self, SyncMark};
use crate::store::StoreError;

pub(super) struct Salvage {
    /// The number of corrupt values, including outdated ones.
    pub(super) corrupt_value_count: usize,
    /// If this is false, any key may be missing or outdated.
    pub(super) has_all_key_lists: bool,
}

/// One place at which a segment was found. The best one is the lowest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    corrupt_value_count: usize,
    file_index: usize,
    offset: u64,
    length: usize,
    oldest_in_use: u64,
}

/// Copies the synced segments from `source` to `target`, and saves a sync mark in `target_path`.
pub(super) fn copy_segments(
    source: &Path,
    target: &SledDatabase,
    target_path: &Path,
) -> Result<Salvage, StoreError> {
    let mut files = [
        ExtentReader::open(&source.join(DATA_FILE))?,
        ExtentReader::open(&source.join(sync_mark::FILE_NAME))?,
    ];
    let candidates = find_candidates(&mut files)?;
    let synced = SyncMark::read(source)?.last_synced().map(|list| (list.oldest_in_use, list.number));
    let found = candidates.last_key_value().map(|(number, candidate)| (candidate.oldest_in_use, *number));
    let (first, last) = synced.or(found).unwrap_or_default();
    let mut salvage = Salvage { corrupt_value_count: 0, has_all_key_lists: synced.is_some() };
    let mut pages = PageWriter::default();
    let mut progress = ProgressLog::new("copying the intact data of the corrupt database");
    for number in first..=last {
        progress.report(number - first, last - first);
        let Some(candidate) = candidates.get(&number) else {
            salvage.has_all_key_lists = false;
            pages.append(target, number, &OpenSegment::new(number).encode(first))?;
            continue;
        };
        let bytes = files[candidate.file_index].read(candidate.offset, candidate.length)?;
        salvage.corrupt_value_count += candidate.corrupt_value_count;
        pages.append(target, number, &KeyList::erase_corrupt_values(bytes))?;
    }
    target.sync()?;
    SyncMark::save(target_path, &pages)?;
    Ok(salvage)
}

fn find_candidates(files: &mut [ExtentReader]) -> Result<BTreeMap<u64, Candidate>, StoreError> {
    let mut candidates = BTreeMap::new();
    let mut progress = ProgressLog::new("searching the corrupt database for intact data");
    for (file_index, file) in files.iter_mut().enumerate() {
        for extent_offset in file.offsets() {
            progress.report(extent_offset, file.file_bytes);
            for (list, rest) in KeyList::find_all(file.read(extent_offset, EXTENT_BYTES)?) {
                let candidate = Candidate {
                    corrupt_value_count: list
                        .entries()
                        .filter(|it| it.verified_value(rest).is_none())
                        .count(),
                    file_index,
                    offset: extent_offset + (EXTENT_BYTES - rest.len() - list.encoded.len()) as u64,
                    length: list.segment_bytes(),
                    oldest_in_use: list.oldest_in_use,
                };
                let best = candidates.entry(list.number).or_insert(candidate);
                *best = candidate.min(*best);
            }
        }
    }
    Ok(candidates)
}
