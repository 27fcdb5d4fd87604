//! The file that records which log blocks are synced, but not yet part of a checkpoint.
//!
//! The log alone cannot show that its end was lost, or whether a corrupt block still mattered.

use std::fs::File;
use std::io::{Seek, Write};
use std::ops::Range;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use crate::store::StoreError;
use crate::store::files::{io_error_mapper, read_if_present, replace_file};

const FILE_NAME: &str = "LOG-RANGE";

pub(in crate::store) struct LogRangeFile {
    file: File,
    pub(in crate::store) blocks: Range<u64>,
}

impl LogRangeFile {
    /// If the file is missing or corrupt, the range starts at the end of the log.
    pub(in crate::store) fn open(directory: &Path, log_end: u64) -> Result<Self, StoreError> {
        let path = directory.join(FILE_NAME);
        let blocks = read_if_present(&path)?.and_then(|bytes| decode(&bytes)).unwrap_or(log_end..log_end);
        replace_file(directory, FILE_NAME, &encode(&blocks))?;
        let file =
            File::options().write(true).open(path).map_err(io_error_mapper("opening the log range"))?;
        Ok(Self { file, blocks })
    }

    /// Does not sync. After a power loss, an earlier end only makes the check less strict.
    pub(in crate::store) fn advance_end(&mut self, end: u64) -> Result<(), StoreError> {
        if end <= self.blocks.end {
            return Ok(());
        }
        self.blocks.end = end;
        self.write()
    }

    /// Syncs, because the earlier blocks may be deleted next.
    pub(in crate::store) fn advance_start(&mut self, start: u64) -> Result<(), StoreError> {
        if start <= self.blocks.start {
            return Ok(());
        }
        self.blocks.start = start;
        self.write()?;
        self.file.sync_data().map_err(io_error_mapper("syncing the log range"))
    }

    fn write(&mut self) -> Result<(), StoreError> {
        let written = self.file.rewind().and_then(|()| self.file.write_all(&encode(&self.blocks)));
        written.map_err(io_error_mapper("writing the log range"))
    }
}

fn encode(blocks: &Range<u64>) -> Vec<u8> {
    let mut bytes = [blocks.start, blocks.end].map(u64::to_be_bytes).concat();
    bytes.extend(xxh3_64(&bytes).to_be_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<Range<u64>> {
    let (start, rest) = bytes.split_first_chunk()?;
    let blocks = u64::from_be_bytes(*start)..u64::from_be_bytes(*rest.first_chunk()?);
    (encode(&blocks) == bytes).then_some(blocks)
}
