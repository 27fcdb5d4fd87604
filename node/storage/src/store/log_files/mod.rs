//! Stores the replication log in append-only files, outside the database.
//!
//! ```text
//! log/00000000000000000001   frames (see `frame`), starting at this sequence number
//! log/00000000000000004711   the next file, started when the previous one was full
//! ```
//!
//! Writes are appended to the newest file, and live blocks are never modified. Rewriting or removing a block
//! appends another frame. The oldest file is deleted once it has no live blocks. Files are deleted strictly
//! oldest first, so an old version of a block cannot reappear after a restart.

mod active_file;
mod erase;
mod frame;
mod open;
mod tree;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::PathBuf;

use parking_lot::Mutex;

use self::active_file::ActiveFile;
use self::frame::{Frame, FrameHeader, FrameKind};
use super::StoreError;
use super::faulty_disk::read_around_bad_sectors;
use super::files::{io_error_mapper, sync_directory};

/// The size at which a log file is closed and a new one is started, in bytes.
const FILE_ROTATION_BYTES: u64 = 8 << 20;

/// The append-only files that contain a store's replication log.
pub(super) struct LogFiles {
    directory: PathBuf,
    /// Lock this first. It is held during syncs, because the kernel reports an error to only one of two concurrent ones.
    writer: Mutex<LogWriter>,
    state: Mutex<LogFilesState>,
}

#[derive(Default)]
struct LogFilesState {
    /// The size and live block count of each log file, by file number. A file's number is the sequence number
    /// of the first record in it.
    files_by_number: BTreeMap<u64, LogFileUsage>,
    /// The location of the current version of each log block, by block number.
    block_locations: BTreeMap<u64, BlockLocation>,
}

#[derive(Default)]
struct LogWriter {
    /// `None` until this process first writes to the log.
    active_file: Option<ActiveFile>,
    /// The sequence number for the next frame, which is one on-disk record that writes or removes a log
    /// block.
    next_frame_sequence: u64,
    /// The sequence number of the first frame (on-disk record) that is not yet synced. All earlier frames are
    /// synced.
    first_unsynced_frame_sequence: u64,
}

/// The size of a log file, and the number of blocks in it that are still needed.
#[derive(Default)]
struct LogFileUsage {
    size_bytes: u64,
    /// The number of replication log blocks in this file that are still in use. A block no longer counts once
    /// it is removed or replaced by a newer copy.
    live_block_count: usize,
    /// The removed and replaced blocks whose content may still be in this file.
    dead_blocks: Vec<BlockLocation>,
}

/// The location of a block within the log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BlockLocation {
    file_number: u64,
    offset_bytes: u64,
    length_bytes: usize,
}

impl LogFiles {
    /// Reads the log block with the given number, and verifies its checksum. Returns `None` if there is no
    /// such block.
    fn read_block(&self, number: u64) -> Result<Option<Vec<u8>>, StoreError> {
        loop {
            let Some(location) = self.state.lock().block_locations.get(&number).copied() else {
                return Ok(None);
            };
            let error = match self.read_block_with_checksum(location).map(frame::verify_and_strip_checksum) {
                Ok(Some(block)) => return Ok(Some(block)),
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => {
                    io_error_mapper("reading the log")(error)
                }
                Ok(None) | Err(_) => corrupt_block_error(number),
            };
            // If the block was rewritten or removed since the lookup, it may have been erased, or its file deleted.
            if self.state.lock().block_locations.get(&number) == Some(&location) {
                return Err(error);
            }
        }
    }

    /// Returns up to `items_max` block numbers in `from..to`, in ascending order.
    fn block_numbers_in_range(&self, from: u128, to: u128, items_max: usize) -> Vec<u64> {
        let Ok(from) = u64::try_from(from) else { return Vec::new() };
        let state = self.state.lock();
        let numbers = state.block_locations.range(from..).map(|(number, _)| *number);
        numbers.take_while(|number| u128::from(*number) < to).take(items_max).collect()
    }

    /// Returns the number after that of the last block. Numbers start at 1.
    pub(super) fn end(&self) -> u64 {
        self.highest_block_number_below(u128::MAX).unwrap_or(0).saturating_add(1)
    }

    /// Returns the highest block number that is below `to`.
    fn highest_block_number_below(&self, to: u128) -> Option<u64> {
        let state = self.state.lock();
        state.block_locations.keys().rev().copied().find(|number| u128::from(*number) < to)
    }

    /// Appends `changes` to the active log file. Each change is a block number and the block's content, or
    /// `None` to remove the block.
    fn append_block_changes<'c>(&self, changes: &'c [(u64, Option<Vec<u8>>)]) -> Result<(), StoreError> {
        let writer = &mut *self.writer.lock();
        // Sync a full file first, so that only the newest file can lose frames in a power loss.
        if writer.active_file.as_ref().is_some_and(|file| file.size_bytes() >= FILE_ROTATION_BYTES) {
            writer.sync()?;
            writer.active_file = None;
        }
        let file = match &mut writer.active_file {
            Some(file) => file,
            none => none.insert(self.create_file(writer.next_frame_sequence)?),
        };
        let number = file.number;
        let frame = |(sequence, (number, block)): (u64, &'c (u64, Option<Vec<u8>>))| {
            let kind = if block.is_some() { FrameKind::WriteBlock } else { FrameKind::RemoveBlock };
            let head = FrameHeader {
                kind,
                sequence,
                first_unsynced_sequence: writer.first_unsynced_frame_sequence,
                block_number: *number,
            };
            Frame::new(head, block.as_deref().unwrap_or_default())
        };
        let frames: Vec<_> = (writer.next_frame_sequence..).zip(changes).map(frame).collect();
        file.append(frames.iter().flat_map(Frame::byte_slices))
            .map_err(io_error_mapper("writing the log"))?;
        writer.next_frame_sequence += frames.len() as u64;
        let mut state = self.state.lock();
        for (frame, (block_number, block)) in frames.iter().zip(changes) {
            let [header_len, length_bytes, checksum_len] = frame.byte_slices().map(<[u8]>::len);
            let size = state.files_by_number.entry(number).or_default();
            let location = BlockLocation {
                file_number: number,
                offset_bytes: size.size_bytes + header_len as u64,
                length_bytes,
            };
            size.size_bytes += (header_len + length_bytes + checksum_len) as u64;
            state.set_block_location(*block_number, block.is_some().then_some(location));
        }
        // A rewritten block must be durable before the file with its previous version is deleted.
        let frees_file =
            state.files_by_number.values().next().is_some_and(|oldest| oldest.live_block_count == 0);
        if frees_file && changes.iter().any(|(_, block)| block.is_some()) {
            writer.sync()?;
        }
        self.delete_obsolete_files(&mut state)
    }

    /// Syncs everything that has been written to the log files so far to disk.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.writer.lock().sync()
    }

    /// Returns the total size of the log files, in bytes.
    pub(super) fn total_bytes(&self) -> u64 {
        self.state.lock().files_by_number.values().map(|size| size.size_bytes).sum()
    }

    fn create_file(&self, number: u64) -> Result<ActiveFile, StoreError> {
        let file = ActiveFile::create(&self.file_path(number), number);
        let file = file.map_err(io_error_mapper("creating a log file"))?;
        sync_directory(&self.directory).map_err(io_error_mapper("syncing the log directory"))?;
        Ok(file)
    }

    fn delete_obsolete_files(&self, state: &mut LogFilesState) -> Result<(), StoreError> {
        while state.files_by_number.len() > 1
            && let Some(oldest) =
                state.files_by_number.first_entry().filter(|oldest| oldest.get().live_block_count == 0)
        {
            let number = oldest.remove_entry().0;
            fs::remove_file(self.file_path(number)).map_err(io_error_mapper("removing a log file"))?;
        }
        Ok(())
    }

    fn read_block_with_checksum(&self, location: BlockLocation) -> std::io::Result<Vec<u8>> {
        let file = File::open(self.file_path(location.file_number))?;
        let mut read = vec![0; frame::block_len_with_checksum(location.length_bytes)];
        read_around_bad_sectors(&file, location.offset_bytes, &mut read)?;
        Ok(read)
    }

    fn file_path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:020}"))
    }
}

impl LogWriter {
    fn sync(&mut self) -> Result<(), StoreError> {
        self.active_file
            .as_mut()
            .map_or(Ok(()), ActiveFile::sync)
            .map_err(io_error_mapper("syncing the log"))?;
        self.first_unsynced_frame_sequence = self.next_frame_sequence;
        Ok(())
    }
}

impl LogFilesState {
    /// Records where a log block is stored, or forgets the block if `location` is `None`. Also updates the
    /// live block counts of the block's old and new files.
    fn set_block_location(&mut self, number: u64, location: Option<BlockLocation>) {
        if let Some(location) = location {
            self.files_by_number.entry(location.file_number).or_default().live_block_count += 1;
        }
        let before = match location {
            Some(location) => self.block_locations.insert(number, location),
            None => self.block_locations.remove(&number),
        };
        if let Some(before) = before
            && let Some(usage) = self.files_by_number.get_mut(&before.file_number)
        {
            usage.live_block_count -= 1;
            usage.dead_blocks.push(before);
        }
    }
}

fn corrupt_block_error(number: u64) -> StoreError {
    StoreError::Corrupt { place: format!("log block {number}"), detail: "checksum mismatch".to_owned() }
}

#[cfg(test)]
mod tests;
