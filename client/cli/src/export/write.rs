//! Exports one namespace into a file.

use std::io::BufWriter;
use std::path::{Path, PathBuf};

use serde::Serialize;
use sojourn_client::export_types::{ExportChunk, FileHeader};
use sojourn_client::{Client, Export};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use sojourn_toolkit::progress::ProgressSpinner;

use super::error::{ExportFileError, export_file_error_to_cli_error};
use super::file::ExportWriter;
use super::key::ExportEncryptionKey;

/// The result of exporting one namespace: the output file and its record counts.
#[derive(Serialize)]
pub(crate) struct ExportSummary {
    pub(crate) namespace: String,
    pub(crate) file: PathBuf,
    #[serde(flatten)]
    pub(crate) counts: RecordCounts,
}

/// The number of records of each kind in an export.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct RecordCounts {
    /// The number of exported records other than tombstones: live sessions, principals (per-user records) and
    /// policies.
    #[serde(rename = "records")]
    pub(crate) non_tombstone_records: u64,
    pub(crate) tombstones: u64,
    /// The number of records that were skipped because the node had only part of their data.
    #[serde(rename = "incomplete")]
    pub(crate) skipped_incomplete_records: u64,
}

impl RecordCounts {
    pub(super) fn count_records_in_chunk(&mut self, chunk: &ExportChunk) {
        let tombstones = chunk.records.iter().filter(|record| record.is_tombstone).count();
        self.non_tombstone_records += (chunk.records.len() - tombstones) as u64;
        self.tombstones += tombstones as u64;
        self.skipped_incomplete_records += chunk.incomplete;
    }
}

/// Exports a namespace to the new file `out`. If the namespace is empty, creates no file and returns `None`.
pub(crate) async fn export_namespace(
    client: &Client,
    namespace: &str,
    out: &Path,
    key: &ExportEncryptionKey,
    output: &Output,
) -> Result<Option<ExportSummary>, CliError> {
    let mut export = client.export(namespace).with_tombstones();
    let write_error = |error| export_file_error_to_cli_error("cannot write", out, error);
    // Write to a temporary file in the same directory, and rename it only when it is complete.
    let dir = out.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let temp_file = tempfile::NamedTempFile::new_in(dir)
        .map_err(|error| CliError::from_file_error("cannot write to", dir, error))?;
    // Fetch the first chunk before writing the header, which needs the chunk's lineage and fingerprint.
    let first = export.next().await?.unwrap_or_default();
    let header = FileHeader {
        namespace: namespace.to_owned(),
        began_at_ms: host::now_unix_ms(),
        lineage: first.lineage.clone(),
        fingerprint: first.fingerprint.clone(),
        keys: first.keys.clone(),
        ..FileHeader::default()
    };
    let mut file = ExportWriter::new(BufWriter::new(temp_file), key, header).map_err(write_error)?;
    let counts =
        copy_chunks_to_file(&mut export, first, &mut file, output).await.map_err(|error| match error {
            ChunkCopyError::FetchFromCluster(error) => error.into(),
            ChunkCopyError::WriteToFile(error) => write_error(error),
        })?;
    if counts == RecordCounts::default() {
        return Ok(None);
    }
    let temp_file = file
        .finish()
        .map_err(write_error)?
        .into_inner()
        .map_err(|error| write_error(error.into_error().into()))?;
    temp_file.as_file().sync_all().map_err(|error| write_error(error.into()))?;
    temp_file.persist_noclobber(out).map_err(|error| write_error(error.error.into()))?;
    let incomplete = counts.skipped_incomplete_records;
    if incomplete > 0 {
        output.print_note(format!(
            "{incomplete} sessions were skipped because the responding nodes have only part of their data; \
             try again"
        ));
    }
    Ok(Some(ExportSummary { namespace: namespace.to_owned(), file: out.to_owned(), counts }))
}

enum ChunkCopyError {
    FetchFromCluster(sojourn_client::Error),
    WriteToFile(ExportFileError),
}

async fn copy_chunks_to_file<W: std::io::Write>(
    export: &mut Export,
    first: ExportChunk,
    file: &mut ExportWriter<W>,
    output: &Output,
) -> Result<RecordCounts, ChunkCopyError> {
    let progress = ProgressSpinner::new(output);
    let mut counts = RecordCounts::default();
    let mut next = Some(first);
    while let Some(chunk) = next {
        counts.count_records_in_chunk(&chunk);
        if !chunk.records.is_empty() {
            file.write_chunk(&chunk).map_err(ChunkCopyError::WriteToFile)?;
        }
        let (done, total) = export.progress();
        progress.set_message(format!(
            "partition {done} of {total}, {} records",
            counts.non_tombstone_records + counts.tombstones
        ));
        next = export.next().await.map_err(ChunkCopyError::FetchFromCluster)?;
    }
    Ok(counts)
}
