//! Recovers the log files at startup.
//!
//! After a power loss, unsynced frames may be incomplete, and a later frame may exist without an earlier one.
//! The log is truncated at the first unsynced frame that is missing or corrupt. If a synced frame is corrupt,
//! the disk damaged it later, and only that frame is lost.

use std::fs::{self, File};
use std::path::Path;

use parking_lot::Mutex;

use super::frame::{self, FrameKind, ScannedFrame};
use super::{BlockLocation, LogFileUsage, LogFiles, LogFilesState, LogWriter};
use crate::store::StoreError;
use crate::store::faulty_disk::{drop_cached_pages, read_around_bad_sectors};
use crate::store::files::{io_error_mapper, sync_directory};

/// The number of a log file, and a frame (on-disk record) that was found in it.
type FileNumberAndFrame = (u64, ScannedFrame);

impl LogFiles {
    /// Opens the log in `directory`, and creates the directory if it does not exist.
    pub(in crate::store) fn open(directory: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(directory).map_err(io_error_mapper("creating the log directory"))?;
        if let Some(parent) = directory.parent() {
            sync_directory(parent).map_err(io_error_mapper("syncing the data directory"))?;
        }
        let log = Self { directory: directory.to_owned(), writer: Mutex::default(), state: Mutex::default() };
        let mut state = LogFilesState::default();
        let mut frames: Vec<FileNumberAndFrame> = Vec::new();
        let numbers = list_log_file_numbers(directory)?;
        if let Some(newest) = numbers.last() {
            // Every frame that is found from here on counts as durable.
            let dropped = File::open(log.file_path(*newest)).and_then(|file| drop_cached_pages(&file));
            dropped.map_err(io_error_mapper("syncing the log"))?;
        }
        for number in numbers {
            let bytes = read_file(&log.file_path(number)).map_err(io_error_mapper("reading the log"))?;
            state
                .files_by_number
                .insert(number, LogFileUsage { size_bytes: bytes.len() as u64, ..LogFileUsage::default() });
            frames.extend(frame::scan_frames(&bytes).into_iter().map(|found| (number, found)));
        }
        if let Some(torn_index) = find_torn_tail(&frames) {
            log.truncate_at_frame(&mut state, &frames, torn_index)?;
            frames.truncate(torn_index);
        }
        for (file, found) in &frames {
            let location = BlockLocation {
                file_number: *file,
                offset_bytes: found.block_offset() as u64,
                length_bytes: found.block_len,
            };
            state.set_block_location(
                found.header.block_number,
                (found.header.kind == FrameKind::WriteBlock).then_some(location),
            );
        }
        let last = frames.iter().map(|(_, found)| found.header.sequence).max().unwrap_or_default();
        // A file without readable frames still uses up its number, so the next file needs a higher one.
        let next_frame_sequence =
            (last + 1).max(state.files_by_number.keys().next_back().map_or(1, |number| number + 1));
        *log.writer.lock() = LogWriter {
            active_file: None,
            next_frame_sequence,
            first_unsynced_frame_sequence: next_frame_sequence,
        };
        log.delete_obsolete_files(&mut state)?;
        *log.state.lock() = state;
        Ok(log)
    }

    /// Truncates the log files just before `frames[first_torn]`, the first frame that a crash left
    /// incomplete. That frame and all later ones are removed from disk, so that a later startup cannot
    /// mistake them for valid data.
    fn truncate_at_frame(
        &self,
        state: &mut LogFilesState,
        frames: &[FileNumberAndFrame],
        first_torn: usize,
    ) -> Result<(), StoreError> {
        let Some((number, first)) = frames.get(first_torn) else { return Ok(()) };
        sojourn_base::info!(
            frames = frames.len() - first_torn,
            "truncating the end of the log, which was not synced before the node last stopped"
        );
        let file = File::options()
            .write(true)
            .open(self.file_path(*number))
            .map_err(io_error_mapper("truncating the log"))?;
        file.set_len(first.file_offset as u64)
            .and_then(|()| file.sync_all())
            .map_err(io_error_mapper("truncating the log"))?;
        if let Some(size) = state.files_by_number.get_mut(number) {
            size.size_bytes = first.file_offset as u64;
        }
        for later in state.files_by_number.split_off(&(number + 1)).into_keys() {
            fs::remove_file(self.file_path(later)).map_err(io_error_mapper("truncating the log"))?;
        }
        sync_directory(&self.directory).map_err(io_error_mapper("truncating the log"))
    }
}

fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = vec![0; file.metadata()?.len() as usize];
    read_around_bad_sectors(&file, 0, &mut bytes)?;
    Ok(bytes)
}

/// Returns the index of the first frame (on-disk record) that must be discarded after a crash, or `None` if
/// the log's end is intact. That is the first unsynced frame that is incomplete or follows a missing frame.
fn find_torn_tail(frames: &[FileNumberAndFrame]) -> Option<usize> {
    let synced = frames.iter().map(|(_, found)| found.header.first_unsynced_sequence).max()?;
    let mut expected = synced;
    frames.iter().position(|(_, found)| {
        let sequence = found.header.sequence;
        let is_in_order = sequence < synced || (sequence == expected && found.is_intact);
        expected = expected.max(sequence + 1);
        !is_in_order
    })
}

/// Returns the numbers of the log files in ascending order. A file's number is its name, which is the
/// sequence number of the first frame (on-disk record) in it.
fn list_log_file_numbers(directory: &Path) -> Result<Vec<u64>, StoreError> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory).map_err(io_error_mapper("listing the log files"))? {
        let name = entry.map_err(io_error_mapper("listing the log files"))?.file_name();
        numbers.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}
