//! Verifies export files, and reads their records in order.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use sojourn_client::export_types::{ExportChunk, ExportedRecord, FileHeader};
use sojourn_toolkit::error::CliError;

use super::error::export_file_error_to_cli_error;
use super::file::ExportReader;
use super::key::ExportEncryptionKey;
use super::write::RecordCounts;

/// An export file that has been read and authenticated in full. Verifying files before the import ensures
/// that a corrupt file changes nothing.
pub(crate) struct VerifiedExportFile {
    pub(super) path: PathBuf,
    pub(crate) header: FileHeader,
    pub(crate) record_counts: RecordCounts,
}

impl VerifiedExportFile {
    pub(crate) fn verify(path: &Path, key: &ExportEncryptionKey) -> Result<Self, CliError> {
        let mut reader = RecordReader::open(path, key)?;
        let mut record_counts = RecordCounts::default();
        while let Some(chunk) = reader.next_chunk()? {
            record_counts.count_records_in_chunk(&chunk);
        }
        Ok(Self { path: path.to_owned(), header: reader.chunks.header, record_counts })
    }
}

/// Reads one file, and keeps one chunk of it in memory.
pub(super) struct RecordReader<'a> {
    path: &'a Path,
    chunks: ExportReader<BufReader<ReopenedFile<'a>>>,
    records: VecDeque<ExportedRecord>,
}

impl<'a> RecordReader<'a> {
    pub(super) fn open(path: &'a Path, key: &ExportEncryptionKey) -> Result<Self, CliError> {
        File::open(path).map_err(|error| CliError::from_file_error("cannot read", path, error))?;
        let chunks = ExportReader::new(BufReader::new(ReopenedFile { path, offset: 0 }), key)
            .map_err(|error| export_file_error_to_cli_error("cannot import", path, error))?;
        Ok(Self { path, chunks, records: VecDeque::new() })
    }

    /// Do not call this again after it has returned `None`.
    pub(super) fn next_record(&mut self) -> Result<Option<ExportedRecord>, CliError> {
        while self.records.is_empty()
            && let Some(chunk) = self.next_chunk()?
        {
            self.records = chunk.records.into();
        }
        Ok(self.records.pop_front())
    }

    fn next_chunk(&mut self) -> Result<Option<ExportChunk>, CliError> {
        self.chunks
            .next_chunk()
            .map_err(|error| export_file_error_to_cli_error("cannot import", self.path, error))
    }
}

/// A file that is open only during each read, because there may be more backups than file descriptors.
struct ReopenedFile<'a> {
    path: &'a Path,
    offset: u64,
}

impl Read for ReopenedFile<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut file = File::open(self.path)?;
        file.seek(SeekFrom::Start(self.offset))?;
        let count = file.read(buffer)?;
        self.offset += count as u64;
        Ok(count)
    }
}
