//! Imports export files. Tombstones and logouts are imported first, so a session that any of the files
//! records as revoked never becomes valid, even briefly.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use sojourn_client::Client;
use sojourn_client::export_types::{ExportChunk, ExportedRecord, FileHeader, ImportResponse};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};
use sojourn_toolkit::progress::Progress;

use super::error::of_file;
use super::file::ExportReader;
use super::key::ExportKey;
use super::write::Counts;

/// The warning that every import prints about logouts that happened after the export.
pub(crate) const LATER_LOGOUTS: &str = "sessions that were logged out after that time become valid again, unless this cluster still has a \
     record of the logout";

/// The key prefix of records in the global partition, which stores principals and policies.
const GLOBAL_PREFIX: [u8; 2] = [0xff; 2];

/// An export file that has been read and authenticated in full. Verifying files before the import ensures
/// that a corrupt file changes nothing.
pub(crate) struct CheckedFile {
    path: PathBuf,
    pub(crate) header: FileHeader,
    pub(crate) counts: Counts,
}

impl CheckedFile {
    pub(crate) fn check(path: &Path, key: &ExportKey) -> Result<Self, CliError> {
        let mut reader = open(path, key)?;
        let mut counts = Counts::default();
        while let Some(chunk) = next(path, &mut reader)? {
            counts.add(&chunk);
        }
        Ok(Self { path: path.to_owned(), header: reader.header, counts })
    }
}

/// Imports the files in two passes. The first pass imports every record that can invalidate a session
/// (tombstones, principals and policies), and the second imports the sessions.
pub(crate) async fn import_files(
    client: &Client,
    files: &[CheckedFile],
    key: &ExportKey,
    output: &Output,
) -> Result<ImportResponse, CliError> {
    let can_end = |record: &ExportedRecord| record.is_tombstone || record.key.starts_with(&GLOBAL_PREFIX);
    let total: u64 = files.iter().map(|file| file.counts.records + file.counts.tombstones).sum();
    let progress = Progress::new(output);
    let (mut sum, mut done) = (ImportResponse::default(), 0);
    for is_first_pass in [true, false] {
        for CheckedFile { path, header, .. } in files {
            let mut reader = open(path, key)?;
            while let Some(mut chunk) = next(path, &mut reader)? {
                chunk.records.retain(|record| can_end(record) == is_first_pass);
                done += chunk.records.len();
                // The nodes need to know which cluster the records came from, so copy its identity from the
                // header.
                (chunk.lineage, chunk.fingerprint) = (header.lineage.clone(), header.fingerprint.clone());
                sum.add(&client.import(&header.namespace, chunk).await?);
                progress.step(format!("{done} of {total} records"));
            }
        }
    }
    Ok(sum)
}

/// Prints how many records had each import outcome, and returns `json` with those counts added.
pub(crate) fn show_counts(
    mut json: serde_json::Value,
    taken: &ImportResponse,
    output: &Output,
) -> serde_json::Value {
    let counts = [
        ("merged", taken.merged, "added or updated"),
        ("unchanged", taken.unchanged, "already present"),
        ("ended", taken.ended, "not restored: logged out or deleted"),
        ("expired", taken.expired, "not restored: expired"),
        (
            "conflicting",
            taken.conflicting,
            "not restored: this cluster has a different record with the same key",
        ),
        ("refused", taken.refused, "not restored: malformed, or over the nodes' limits"),
        ("tombstones", taken.tombstones, "deletion markers that prevent session resurrection"),
    ];
    let mut table = Table::new(["RECORDS", "COUNT", ""]);
    for (name, count, meaning) in counts {
        table.row([name.to_owned(), count.to_string(), meaning.to_owned()]);
        json[name] = count.into();
    }
    output.table(&table);
    json["ended_with_namespace"] = taken.ended_with_namespace.into();
    if taken.ended_with_namespace > 0 {
        output.note(format!(
            "{} sessions were not restored because their namespace was later cleared by FLUSHALL or `sojourn \
             namespace logout`, which is permanent in this cluster. To recover them, restore a backup \
             from before that time into a new cluster with the same cluster key",
            taken.ended_with_namespace
        ));
    }
    json
}

type Reader = ExportReader<BufReader<File>>;

fn open(path: &Path, key: &ExportKey) -> Result<Reader, CliError> {
    let file = File::open(path).map_err(|error| CliError::file("cannot read", path, error))?;
    ExportReader::begin(BufReader::new(file), key).map_err(|error| of_file("cannot import", path, error))
}

fn next(path: &Path, file: &mut Reader) -> Result<Option<ExportChunk>, CliError> {
    file.next().map_err(|error| of_file("cannot import", path, error))
}
