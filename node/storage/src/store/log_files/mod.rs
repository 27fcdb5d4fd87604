//! Stores the replication log in append-only files, outside the database.
//!
//! ```text
//! log/00000000000000000001   frames (see `frame`), starting at this sequence number
//! log/00000000000000004711   the next file, started when the previous one was full
//! ```
//!
//! Writes are appended to the newest file, and written data is never modified. Rewriting or removing a block
//! appends another frame. The oldest file is deleted once it has no live blocks. Files are deleted strictly
//! oldest first, so an old version of a block cannot reappear after a restart.

mod frame;
mod open;
mod tree;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, IoSlice, Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use self::frame::{Frame, Head, Kind};
use super::StoreError;
use super::files::{io, sync_directory, write_all_vectored};

/// The size at which a log file is closed and a new one is started, in bytes.
const FILE_BYTES: u64 = 8 << 20;

/// The append-only files that contain a store's replication log.
pub(super) struct LogFiles {
    directory: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The log files, by the sequence number of their first frame.
    files: BTreeMap<u64, Size>,
    /// The location of each live block, by block number.
    blocks: BTreeMap<u64, Place>,
    /// The file that receives new frames. It is `None` until this process first writes to the log.
    open: Option<Arc<File>>,
    /// The sequence number of the next frame.
    next: u64,
    /// All frames with a lower sequence number are synced to disk.
    synced: u64,
}

/// The size of a log file, and the number of live blocks in it.
#[derive(Default)]
struct Size {
    bytes: u64,
    /// The number of blocks in the file that have not been rewritten or removed.
    blocks: usize,
}

/// The location of a block within the log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    file: u64,
    offset: u64,
    bytes: usize,
}

impl LogFiles {
    /// Reads a block and verifies its checksum. Returns `None` if no block has this number.
    fn block(&self, number: u64) -> Result<Option<Vec<u8>>, StoreError> {
        loop {
            let Some(place) = self.state.lock().blocks.get(&number).copied() else { return Ok(None) };
            match self.read(place) {
                Ok(read) => {
                    return frame::check(read).map(Some).ok_or_else(|| corrupt(number));
                }
                // The file may have been deleted since the lookup. In that case, the block was rewritten or
                // removed, so look it up again.
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    if self.state.lock().blocks.get(&number) == Some(&place) {
                        return Err(io("reading the log")(error));
                    }
                }
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Err(corrupt(number)),
                Err(error) => return Err(io("reading the log")(error)),
            }
        }
    }

    /// Returns up to `items_max` block numbers in `from..to`, in ascending order.
    fn numbers(&self, from: u128, to: u128, items_max: usize) -> Vec<u64> {
        let Ok(from) = u64::try_from(from) else { return Vec::new() };
        let state = self.state.lock();
        let numbers = state.blocks.range(from..).map(|(number, _)| *number);
        numbers.take_while(|number| u128::from(*number) < to).take(items_max).collect()
    }

    /// Returns the highest block number that is below `to`.
    fn last_number_before(&self, to: u128) -> Option<u64> {
        let state = self.state.lock();
        state.blocks.keys().rev().copied().find(|number| u128::from(*number) < to)
    }

    /// Appends one frame per change. Each change is a block number and the block's content, or `None` to
    /// remove the block.
    fn write<'c>(&self, changes: &'c [(u64, Option<Vec<u8>>)]) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        let (number, file) = self.newest(&mut state)?;
        let frame = |(sequence, (number, block)): (u64, &'c (u64, Option<Vec<u8>>))| {
            let kind = if block.is_some() { Kind::Block } else { Kind::Removal };
            let head = Head { kind, sequence, synced: state.synced, number: *number };
            Frame::new(head, block.as_deref().unwrap_or_default())
        };
        let frames: Vec<_> = (state.next..).zip(changes).map(frame).collect();
        let mut parts: Vec<_> = frames.iter().flat_map(Frame::parts).map(IoSlice::new).collect();
        write_all_vectored(&*file, &mut parts).map_err(io("writing the log"))?;
        state.next += frames.len() as u64;
        for (frame, (block_number, block)) in frames.iter().zip(changes) {
            let [before, bytes, behind] = frame.parts().map(<[u8]>::len);
            let size = state.files.entry(number).or_default();
            let place = Place { file: number, offset: size.bytes + before as u64, bytes };
            size.bytes += (before + bytes + behind) as u64;
            state.set(*block_number, block.is_some().then_some(place));
        }
        self.remove_old(&mut state)
    }

    /// Syncs all frames that have been written so far to disk.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        let (file, next) = {
            let state = self.state.lock();
            match &state.open {
                Some(file) if state.synced < state.next => (Arc::clone(file), state.next),
                _ => return Ok(()),
            }
        };
        // Sync without the lock, so that writers can continue. Only the frames written before this point are
        // then marked as synced.
        file.sync_data().map_err(io("syncing the log"))?;
        let mut state = self.state.lock();
        state.synced = state.synced.max(next);
        Ok(())
    }

    /// Returns the total size of the log files, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.state.lock().files.values().map(|size| size.bytes).sum()
    }

    /// Returns the file that receives the next frame, and its number. Starts a new file if there is no active
    /// file or it is full.
    fn newest(&self, state: &mut State) -> Result<(u64, Arc<File>), StoreError> {
        if let (Some((number, size)), Some(file)) = (state.files.last_key_value(), &state.open) {
            if size.bytes < FILE_BYTES {
                return Ok((*number, Arc::clone(file)));
            }
            // Sync the full file first, so that only the newest file can lose frames in a power loss.
            file.sync_data().map_err(io("syncing the log"))?;
            state.synced = state.next;
        }
        let file = File::options().write(true).create_new(true).open(self.path(state.next));
        let file = Arc::new(file.map_err(io("creating a log file"))?);
        sync_directory(&self.directory).map_err(io("syncing the log directory"))?;
        state.files.insert(state.next, Size::default());
        state.open = Some(Arc::clone(&file));
        Ok((state.next, file))
    }

    fn remove_old(&self, state: &mut State) -> Result<(), StoreError> {
        while state.files.len() > 1
            && let Some(oldest) = state.files.first_entry().filter(|oldest| oldest.get().blocks == 0)
        {
            let number = oldest.remove_entry().0;
            fs::remove_file(self.path(number)).map_err(io("removing a log file"))?;
        }
        Ok(())
    }

    fn read(&self, place: Place) -> std::io::Result<Vec<u8>> {
        let mut file = File::open(self.path(place.file))?;
        file.seek(SeekFrom::Start(place.offset))?;
        let mut read = vec![0; frame::checked_bytes(place.bytes)];
        file.read_exact(&mut read)?;
        Ok(read)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:020}"))
    }
}

impl State {
    /// Sets a block's location, or removes the block if `location` is `None`. Updates the files' live block
    /// counts.
    fn set(&mut self, number: u64, place: Option<Place>) {
        if let Some(place) = place {
            self.files.entry(place.file).or_default().blocks += 1;
        }
        let before = match place {
            Some(place) => self.blocks.insert(number, place),
            None => self.blocks.remove(&number),
        };
        if let Some(size) = before.and_then(|before| self.files.get_mut(&before.file)) {
            size.blocks -= 1;
        }
    }
}

fn corrupt(number: u64) -> StoreError {
    StoreError::Corrupt { place: format!("log block {number}"), detail: "checksum mismatch".to_owned() }
}

#[cfg(test)]
mod tests;
