//! Imports export files. Tombstones and logouts are imported first, so a session that any of the files
//! records as revoked never becomes valid, even briefly.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use sojourn_client::Client;
use sojourn_client::export_types::{ExportChunk, ExportedRecord, FileHeader, ImportResponse};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};
use sojourn_toolkit::progress::ProgressSpinner;

use super::error::export_file_error_to_cli_error;
use super::file::ExportReader;
use super::key::ExportEncryptionKey;
use super::write::RecordCounts;

/// The warning that every import prints: a session that was logged out after the export can become valid
/// again.
pub(crate) const LOGOUTS_AFTER_EXPORT_WARNING: &str = "sessions that were logged out after that time become valid again, unless this cluster still has a \
     record of the logout";

/// The key prefix of the records that are replicated to every node (the global partition). Those records
/// contain the namespace policies, and each user's logins and logouts.
const POLICY_AND_PRINCIPAL_KEY_PREFIX: [u8; 2] = [0xff; 2];

/// An export file that has been read and authenticated in full. Verifying files before the import ensures
/// that a corrupt file changes nothing.
pub(crate) struct VerifiedExportFile {
    path: PathBuf,
    pub(crate) header: FileHeader,
    pub(crate) record_counts: RecordCounts,
}

impl VerifiedExportFile {
    pub(crate) fn verify(path: &Path, key: &ExportEncryptionKey) -> Result<Self, CliError> {
        let mut reader = open_export_file(path, key)?;
        let mut record_counts = RecordCounts::default();
        while let Some(chunk) = read_next_chunk(path, &mut reader)? {
            record_counts.count_records_in_chunk(&chunk);
        }
        Ok(Self { path: path.to_owned(), header: reader.header, record_counts })
    }
}

/// Imports the files in two passes, so that a revoked session never becomes valid, even briefly. The first
/// pass imports every record that can invalidate a session: tombstones, users' logouts and namespace
/// policies. The second pass imports the sessions.
pub(crate) async fn import_files(
    client: &Client,
    files: &[VerifiedExportFile],
    key: &ExportEncryptionKey,
    output: &Output,
) -> Result<ImportResponse, CliError> {
    let can_invalidate_session = |record: &ExportedRecord| {
        record.is_tombstone || record.key.starts_with(&POLICY_AND_PRINCIPAL_KEY_PREFIX)
    };
    let total: u64 = files
        .iter()
        .map(|file| file.record_counts.non_tombstone_records + file.record_counts.tombstones)
        .sum();
    let progress = ProgressSpinner::new(output);
    let mut totals = ImportResponse::default();
    let mut imported_count = 0;
    for is_first_pass in [true, false] {
        for VerifiedExportFile { path, header, .. } in files {
            let mut reader = open_export_file(path, key)?;
            while let Some(mut chunk) = read_next_chunk(path, &mut reader)? {
                chunk.records.retain(|record| can_invalidate_session(record) == is_first_pass);
                imported_count += chunk.records.len();
                // The nodes need to know which cluster the records came from, so copy its identity from the
                // header.
                (chunk.lineage, chunk.fingerprint) = (header.lineage.clone(), header.fingerprint.clone());
                totals.add(&client.import(&header.namespace, chunk).await?);
                progress.set_message(format!("{imported_count} of {total} records"));
            }
        }
    }
    Ok(totals)
}

/// Prints how many records were imported, were already present, or were skipped for each reason. Returns
/// `json` with those counts added.
pub(crate) fn report_import_counts(
    mut json: serde_json::Value,
    response: &ImportResponse,
    output: &Output,
) -> serde_json::Value {
    let counts = [
        ("merged", response.merged, "added or updated"),
        ("unchanged", response.unchanged, "already present"),
        ("ended", response.ended, "not restored: logged out or deleted"),
        ("expired", response.expired, "not restored: expired"),
        (
            "conflicting",
            response.conflicting,
            "not restored: this cluster has a different record with the same key",
        ),
        ("refused", response.refused, "not restored: malformed, or over the nodes' limits"),
        ("tombstones", response.tombstones, "deletion markers that prevent session resurrection"),
    ];
    let mut table = Table::new(["RECORDS", "COUNT", ""]);
    for (name, count, meaning) in counts {
        table.add_row([name.to_owned(), count.to_string(), meaning.to_owned()]);
        json[name] = count.into();
    }
    output.print_table(&table);
    json["ended_with_namespace"] = response.ended_with_namespace.into();
    if response.ended_with_namespace > 0 {
        output.print_note(format!(
            "{} sessions were not restored because their namespace was later cleared by FLUSHALL or `sojourn \
             namespace logout`, which is permanent in this cluster. To recover them, restore a backup \
             from before that time into a new cluster with the same cluster key",
            response.ended_with_namespace
        ));
    }
    json
}

type ExportFileReader = ExportReader<BufReader<File>>;

fn open_export_file(path: &Path, key: &ExportEncryptionKey) -> Result<ExportFileReader, CliError> {
    let file = File::open(path).map_err(|error| CliError::from_file_error("cannot read", path, error))?;
    ExportReader::new(BufReader::new(file), key)
        .map_err(|error| export_file_error_to_cli_error("cannot import", path, error))
}

fn read_next_chunk(path: &Path, file: &mut ExportFileReader) -> Result<Option<ExportChunk>, CliError> {
    file.next_chunk().map_err(|error| export_file_error_to_cli_error("cannot import", path, error))
}
