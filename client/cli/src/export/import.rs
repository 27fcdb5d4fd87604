//! Imports export files, so that a session that any of them records as ended never becomes valid, even briefly.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_client::Client;
use sojourn_client::export_types::{ExportChunk, ExportedRecord, ImportResponse};
use sojourn_node::internal::model::imported_policy::may_end_existing_sessions;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};
use sojourn_toolkit::progress::ProgressSpinner;

use super::key::ExportEncryptionKey;
use super::merge::{MergingReader, Stage};
use super::read::VerifiedExportFile;

/// The warning that every import prints: a session that was logged out after the export can become valid
/// again.
pub(crate) const LOGOUTS_AFTER_EXPORT_WARNING: &str = "sessions that were logged out after that time become valid again, unless this cluster still has a \
     record of the logout";

/// A batch is sent once it has this many bytes or keys, like a chunk of an export.
const BATCH_TARGET_BYTES: usize = 512 * 1024;
const BATCH_KEYS_MAX: usize = 1_024;

/// Imports `files`, which must be sorted newest first.
pub(crate) async fn import_files(
    client: &Client,
    files: &[VerifiedExportFile],
    key: &ExportEncryptionKey,
    output: &Output,
) -> Result<ImportResponse, CliError> {
    let files_by_namespace = group_by_namespace(files);
    let counts = files.iter().map(|file| file.record_counts);
    let mut import = Import {
        client,
        key,
        output,
        progress: ProgressSpinner::new(output),
        record_count: counts.map(|it| it.non_tombstone_records + it.tombstones).sum(),
        finished_count: 0,
        live_sessions: None,
        totals: ImportResponse::default(),
    };
    let mut passes: BTreeSet<_> =
        files_by_namespace.keys().map(|namespace| (Stage::Endings, *namespace)).collect();
    while let Some((stage, namespace)) = passes.pop_first() {
        let later_stages = import.run_pass(&files_by_namespace[namespace], stage).await?;
        passes.extend(later_stages.into_iter().map(|stage| (stage, namespace)));
    }
    Ok(import.totals)
}

pub(super) fn group_by_namespace(files: &[VerifiedExportFile]) -> BTreeMap<&str, Vec<&VerifiedExportFile>> {
    let mut files_by_namespace = BTreeMap::<&str, Vec<_>>::new();
    for file in files {
        files_by_namespace.entry(&file.header.namespace).or_default().push(file);
    }
    files_by_namespace
}

struct Import<'a> {
    client: &'a Client,
    key: &'a ExportEncryptionKey,
    output: &'a Output,
    progress: ProgressSpinner,
    record_count: u64,
    finished_count: usize,
    /// The cluster's own sessions by namespace. Counting scans the cluster, so it is done only if a policy could end them.
    live_sessions: Option<BTreeMap<String, u64>>,
    totals: ImportResponse,
}

#[derive(Default)]
struct Batch {
    records_by_file: BTreeMap<usize, Vec<ExportedRecord>>,
    key_count: usize,
    bytes: usize,
}

impl Import<'_> {
    /// Imports one stage of a namespace, and returns the later stages that have keys.
    async fn run_pass(
        &mut self,
        files: &[&VerifiedExportFile],
        stage: Stage,
    ) -> Result<BTreeSet<Stage>, CliError> {
        let mut reader = MergingReader::open(files, self.key)?;
        let mut later_stages = BTreeSet::new();
        let mut batch = Batch::default();
        while let Some(merged) = reader.next_key()? {
            if merged.stage != stage {
                later_stages.extend((merged.stage > stage).then_some(merged.stage));
                continue;
            }
            if self.live_sessions.is_none()
                && merged.global_state.as_ref().is_some_and(may_end_existing_sessions)
            {
                self.live_sessions = Some(self.client.namespaces().await?);
            }
            self.totals.add(&merged.superseded);
            self.finished_count += merged.version_count;
            for (file, record) in merged.needed {
                batch.bytes += record.state.len();
                batch.records_by_file.entry(file).or_default().push(record);
            }
            batch.key_count += 1;
            if batch.bytes >= BATCH_TARGET_BYTES || batch.key_count >= BATCH_KEYS_MAX {
                self.send(files, std::mem::take(&mut batch)).await?;
            }
        }
        self.send(files, batch).await?;
        Ok(later_stages)
    }

    async fn send(&mut self, files: &[&VerifiedExportFile], batch: Batch) -> Result<(), CliError> {
        for (file, records) in batch.records_by_file {
            let header = &files[file].header;
            let namespace = &header.namespace;
            let chunk = ExportChunk {
                lineage: header.lineage.clone(),
                fingerprint: header.fingerprint.clone(),
                keys: header.keys.clone(),
                records,
                ..ExportChunk::default()
            };
            // A later cluster's sessions were not created under this file's policy.
            let is_in_use = header.lineage != files[0].header.lineage
                || self
                    .live_sessions
                    .as_ref()
                    .and_then(|it| it.get(namespace))
                    .is_some_and(|count| *count > 0);
            let counts = self.client.import_chunk(namespace, chunk, is_in_use, header.began_at_ms).await?;
            if counts.policies_not_tightened > 0 {
                self.output.print_note(format!(
                    "warning: namespace {namespace} may have newer sessions or a newer policy, so the backup's session limit \
                     or retroactive timeouts were not restored. To apply them, run `sojourn policy set`"
                ));
            }
            self.totals.add(&counts);
        }
        self.progress.set_message(format!("{} of {} records", self.finished_count, self.record_count));
        Ok(())
    }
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
    json["policies_not_tightened"] = response.policies_not_tightened.into();
    json["merged_with_other_index_key"] = response.merged_with_other_index_key.into();
    json["merged_with_unknown_index_key"] = response.merged_with_unknown_index_key.into();
    if response.merged_with_other_index_key > 0 {
        output.print_note(
            "warning: the source cluster had another index key, so `merged` includes any session whose ID this \
             cluster already uses. Requests ignore such a session, and count in \
             sojourn_duplicate_records_ignored_total",
        );
    }
    if response.merged_with_unknown_index_key > 0 {
        output.print_note(
            "warning: an earlier release wrote these files, which do not name their ID keys. If the source cluster had \
             ID key files that this one lacks, no session is found until you add them to keys.other_id_key_files",
        );
    }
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
