//! The replication log, in append-only files beside the database.
//!
//! ```text
//! log/00000000000000000001   frames (see `frame`), the first one with this sequence
//! log/00000000000000004711   the next file, begun when the one before had its size
//! ```
//!
//! A write goes to the end of the newest file, and nothing that is written is ever changed: a block that is written
//! again, or removed, gets another frame. The oldest file goes once none of its blocks counts any more. Since files go
//! in this order alone, no earlier state of a block can come back at a start.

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

/// A file that has this size gets no more frames.
const FILE_BYTES: u64 = 8 << 20;

/// The log of one store.
pub(super) struct LogFiles {
    directory: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the sequence of their first frame.
    files: BTreeMap<u64, Size>,
    /// By block number.
    blocks: BTreeMap<u64, Place>,
    /// The newest file, if this process has begun it.
    open: Option<Arc<File>>,
    /// The sequence of the next frame.
    next: u64,
    /// All frames before this one survive a power loss.
    synced: u64,
}

/// What a file holds.
#[derive(Default)]
struct Size {
    bytes: u64,
    /// How many of its blocks count.
    blocks: usize,
}

/// Where a block is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    file: u64,
    offset: u64,
    bytes: usize,
}

impl LogFiles {
    /// The block of a number.
    fn block(&self, number: u64) -> Result<Option<Vec<u8>>, StoreError> {
        loop {
            let Some(place) = self.state.lock().blocks.get(&number).copied() else { return Ok(None) };
            match self.read(place) {
                Ok(read) => {
                    return frame::check(read).map(Some).ok_or_else(|| corrupt(number));
                }
                // The file may have gone since the look, and the block with it.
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

    /// The numbers of the blocks from one up to, not including, another: at most `items_max`.
    fn numbers(&self, from: u128, to: u128, items_max: usize) -> Vec<u64> {
        let Ok(from) = u64::try_from(from) else { return Vec::new() };
        let state = self.state.lock();
        let numbers = state.blocks.range(from..).map(|(number, _)| *number);
        numbers.take_while(|number| u128::from(*number) < to).take(items_max).collect()
    }

    /// The number of the last block below another.
    fn last_number_before(&self, to: u128) -> Option<u64> {
        let state = self.state.lock();
        state.blocks.keys().rev().copied().find(|number| u128::from(*number) < to)
    }

    /// Writes blocks; none removes one.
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

    /// Makes all that is written survive a power loss.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        let (file, next) = {
            let state = self.state.lock();
            match &state.open {
                Some(file) if state.synced < state.next => (Arc::clone(file), state.next),
                _ => return Ok(()),
            }
        };
        // Writers go on meanwhile.
        file.sync_data().map_err(io("syncing the log"))?;
        let mut state = self.state.lock();
        state.synced = state.synced.max(next);
        Ok(())
    }

    /// Bytes that the files take.
    pub(super) fn bytes(&self) -> u64 {
        self.state.lock().files.values().map(|size| size.bytes).sum()
    }

    /// The file that takes the next frame.
    fn newest(&self, state: &mut State) -> Result<(u64, Arc<File>), StoreError> {
        if let (Some((number, size)), Some(file)) = (state.files.last_key_value(), &state.open) {
            if size.bytes < FILE_BYTES {
                return Ok((*number, Arc::clone(file)));
            }
            // Only the newest file may have frames that a power loss takes.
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
    /// Notes where a block is from now on; none if it is removed.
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
