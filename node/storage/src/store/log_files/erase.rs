//! Overwrites the dead blocks with zeros, in the files that cannot be deleted yet. This needs no free space.
//!
//! Their frame headers stay, so that the next start finds the blocks again if a crash interrupts the overwriting.

use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};

use super::{BlockLocation, LogFiles, frame};
use crate::store::StoreError;
use crate::store::files::{io_error_mapper, sync_directory};

/// No block has this number, so removing it only appends a frame.
const UNUSED_BLOCK_NUMBER: u64 = 0;

impl LogFiles {
    pub(in crate::store) fn erase_dead_blocks(&self) -> Result<(), StoreError> {
        let mut dead_blocks = Vec::new();
        for usage in self.state.lock().files_by_number.values_mut() {
            dead_blocks.extend(std::mem::take(&mut usage.dead_blocks));
        }
        if !dead_blocks.is_empty() {
            // Startup would mistake an erased block for a torn write and truncate the log there, unless a durable
            // frame states that the block was synced.
            self.sync()?;
            self.append_block_changes(&[(UNUSED_BLOCK_NUMBER, None)])?;
            self.sync()?;
        }
        for blocks in dead_blocks.chunk_by(|one, other| one.file_number == other.file_number) {
            match self.overwrite(blocks) {
                // The whole file has been deleted meanwhile.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                result => result.map_err(io_error_mapper("erasing old log blocks"))?,
            }
        }
        sync_directory(&self.directory).map_err(io_error_mapper("syncing the log directory"))
    }

    /// The blocks must be in the same file.
    fn overwrite(&self, blocks: &[BlockLocation]) -> io::Result<()> {
        let Some(first) = blocks.first() else { return Ok(()) };
        let mut file = File::options().write(true).open(self.file_path(first.file_number))?;
        for block in blocks {
            file.seek(SeekFrom::Start(block.offset_bytes))?;
            file.write_all(&vec![0; frame::block_len_with_checksum(block.length_bytes)])?;
        }
        file.sync_data()
    }
}
