//! The `sojourn backup` command, which exports every namespace into a new backup directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use serde_json::json;
use sojourn_client::Client;
use sojourn_client::cluster_types::{Member, NodeState};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};

use super::manifest::{BackupManifest, ManifestEntry, file_checksum};
use crate::args::BackupArgs;
use crate::export::{ExportEncryptionKey, VerifiedExportFile, export_namespace, read_export_key};
use crate::time_format::{format_datetime, format_file_timestamp};

/// `sojourn backup` warns that logouts may be missing from the backup if their replication lag exceeds this
/// many milliseconds.
const REVOCATION_LAG_WARNING_THRESHOLD_MS: u64 = 10_000;

pub(crate) async fn create_backup(
    target: &ClusterLocation,
    args: BackupArgs,
    output: &Output,
) -> Result<(), CliError> {
    let key = read_export_key(&args.transfer_options.key_file)?;
    let client = args.transfer_options.region_and_timeout.connect(target).await?;
    let write_error = |error| CliError::from_file_error("cannot write to", &args.dir, error);
    std::fs::create_dir_all(&args.dir).map_err(write_error)?;
    // Write to a hidden directory and rename it at the end, so that an interrupted backup is never mistaken
    // for a complete one.
    let staging_dir =
        tempfile::Builder::new().prefix(".partial-").tempdir_in(&args.dir).map_err(write_error)?;

    let began_at_ms = host::now_unix_ms();
    // Use the layout instead of the member list, because listing members requires a role that can also remove
    // nodes.
    // Measure the lag before exporting, so that the manifest does not claim logouts that arrive during the
    // export.
    let logouts_included_until_ms_by_region =
        fetch_logouts_replicated_until_ms(&client, &client.layout().await?.nodes, began_at_ms).await;
    let mut files = Vec::new();
    for namespace in client.namespaces_with_tombstones().await?.into_keys() {
        files.extend(export_and_verify(&client, namespace, staging_dir.path(), &key, output).await?);
    }
    let cluster_id = target.load_cluster_state().await?.cluster_id;
    let finished_at_ms = host::now_unix_ms();
    let manifest = BackupManifest {
        cluster_id,
        began_at_ms,
        finished_at_ms,
        logouts_included_until_ms_by_region,
        files,
    };
    manifest.write_signed(staging_dir.path(), &key)?;

    let dir = unused_backup_path(&args.dir, &format_file_timestamp(began_at_ms));
    let sync = |dir: &Path| File::open(dir)?.sync_all();
    // Sync the contents before the rename, and the parent afterward, so that the backup survives a crash
    // intact.
    sync(staging_dir.path())
        .and_then(|()| std::fs::rename(staging_dir.path(), &dir))
        .and_then(|()| sync(&args.dir))
        .map_err(write_error)?;
    print_backup_summary(&manifest, &dir, output);
    Ok(())
}

/// Returns, for each region, the Unix time in milliseconds up to which that region's logouts have replicated
/// to all active nodes that respond. The time is `None` if the nodes cannot report it.
async fn fetch_logouts_replicated_until_ms(
    client: &Client,
    members: &[Member],
    now_ms: u64,
) -> BTreeMap<String, Option<u64>> {
    let active: Vec<&Member> = members.iter().filter(|member| member.state() == NodeState::Active).collect();
    let statuses =
        futures::future::join_all(active.iter().map(|member| client.status(&member.address, false))).await;
    let ages: Vec<_> = statuses.into_iter().flatten().flat_map(|status| status.revocations_ages).collect();
    let until_ms = |region: &str| {
        let ages = ages.iter().filter(|age| age.region == region);
        // `None` sorts first, so the result is unknown as soon as one node does not know its lag.
        ages.map(|age| Some(now_ms.saturating_sub(age.age_ms?))).min().flatten()
    };
    active.iter().map(|member| (member.region.clone(), until_ms(&member.region))).collect()
}

/// Exports a namespace, and verifies the file by reading it back. Returns `None` if the namespace has become
/// empty since it was listed.
async fn export_and_verify(
    client: &Client,
    namespace: String,
    dir: &Path,
    key: &ExportEncryptionKey,
    output: &Output,
) -> Result<Option<ManifestEntry>, CliError> {
    let name = format!("{namespace}.sojourn");
    let path = dir.join(&name);
    let Some(exported) = export_namespace(client, &namespace, &path, key, output).await? else {
        return Ok(None);
    };
    if exported.counts.skipped_incomplete_records > 0 {
        return Err(CliError::Other(format!(
            "backup failed: a node is still syncing records of namespace {namespace}; try again"
        )));
    }
    let counts = VerifiedExportFile::verify(&path, key)?.record_counts;
    let blake3_checksum = file_checksum(&path)?;
    Ok(Some(ManifestEntry {
        namespace,
        name,
        record_count: counts.non_tombstone_records,
        tombstones: counts.tombstones,
        blake3_checksum,
    }))
}

fn unused_backup_path(parent: &Path, timestamp: &str) -> PathBuf {
    let mut dir = parent.join(timestamp);
    let mut number = 1;
    while dir.exists() {
        number += 1;
        dir = parent.join(format!("{timestamp}-{number}"));
    }
    dir
}

fn print_backup_summary(manifest: &BackupManifest, dir: &Path, output: &Output) {
    let mut table = Table::new(["NAMESPACE", "RECORDS", "TOMBSTONES"]);
    for file in &manifest.files {
        table.add_row([file.namespace.clone(), file.record_count.to_string(), file.tombstones.to_string()]);
    }
    output.print_table(&table);
    output.print_line(format!(
        "saved the backup from {} to {}",
        format_datetime(manifest.began_at_ms),
        dir.display()
    ));
    for (region, until_ms) in &manifest.logouts_included_until_ms_by_region {
        match until_ms {
            Some(until_ms)
                if manifest.began_at_ms.saturating_sub(*until_ms) <= REVOCATION_LAG_WARNING_THRESHOLD_MS => {}
            Some(until_ms) => output.print_note(format!(
                "the backup may be missing writes and logouts made in region {region} since {}",
                format_datetime(*until_ms)
            )),
            None => output.print_note(format!(
                "the backup may be missing recent writes and logouts from region {region}: its replication \
                 lag is unknown (reading the lag requires the `operate` role)"
            )),
        }
    }
    output.print_json(&json!({ "dir": dir, "backup": manifest }));
}
