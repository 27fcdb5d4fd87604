//! The `sojourn backup` command, which exports every namespace into a new backup directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use serde_json::json;
use sojourn_client::Client;
use sojourn_client::cluster_types::{Member, NodeState};
use sojourn_toolkit::cluster::Place;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};

use super::manifest::{ListedFile, Manifest, checksum};
use crate::args::BackupArgs;
use crate::export::{CheckedFile, ExportKey, export_one, read_key};
use crate::times::{moment, stamp};

/// The revocation lag, in milliseconds, above which the backup warns that a region's recent logouts may be
/// missing.
const USUAL_LAG_MS: u64 = 10_000;

pub(crate) async fn backup(place: &Place, args: BackupArgs, output: &Output) -> Result<(), CliError> {
    let key = read_key(&args.copy.key_file)?;
    let client = args.copy.asked.client(place).await?;
    let unwritable = |error| CliError::file("cannot write to", &args.dir, error);
    std::fs::create_dir_all(&args.dir).map_err(unwritable)?;
    // Write to a hidden directory and rename it at the end, so that an interrupted backup is never mistaken
    // for a complete one.
    let partial = tempfile::Builder::new().prefix(".partial-").tempdir_in(&args.dir).map_err(unwritable)?;

    let began_at_ms = host::unix_ms();
    // Use the layout instead of the member list, because listing members requires a role that can also remove
    // nodes.
    // Measure the lag before exporting, so that the manifest does not claim logouts that arrive during the
    // export.
    let logouts_until_ms = logouts_until_ms(&client, &client.layout().await?.nodes, began_at_ms).await;
    let mut files = Vec::new();
    for namespace in client.namespaces_with_tombstones().await?.into_keys() {
        files.extend(export_checked(&client, namespace, partial.path(), &key, output).await?);
    }
    let (cluster_id, finished_at_ms) = (place.state().await?.cluster_id, host::unix_ms());
    let manifest = Manifest { cluster_id, began_at_ms, finished_at_ms, logouts_until_ms, files };
    manifest.write(partial.path(), &key)?;

    let dir = unused_name(&args.dir, &stamp(began_at_ms));
    let sync = |dir: &Path| File::open(dir)?.sync_all();
    // Sync the contents before the rename, and the parent afterward, so that the backup survives a crash
    // intact.
    sync(partial.path())
        .and_then(|()| std::fs::rename(partial.path(), &dir))
        .and_then(|()| sync(&args.dir))
        .map_err(unwritable)?;
    report(&manifest, &dir, output);
    Ok(())
}

/// Returns, for each region, the Unix time in milliseconds up to which its logouts have reached every active
/// node that responds. The value is `None` if the region's revocation lag is unknown.
async fn logouts_until_ms(client: &Client, members: &[Member], now_ms: u64) -> BTreeMap<String, Option<u64>> {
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
async fn export_checked(
    client: &Client,
    namespace: String,
    dir: &Path,
    key: &ExportKey,
    output: &Output,
) -> Result<Option<ListedFile>, CliError> {
    let name = format!("{namespace}.sojourn");
    let path = dir.join(&name);
    let Some(exported) = export_one(client, &namespace, &path, key, output).await? else { return Ok(None) };
    if exported.counts.incomplete > 0 {
        return Err(CliError::Failed(format!(
            "backup failed: a node is still syncing records of namespace {namespace}; try again"
        )));
    }
    let counts = CheckedFile::check(&path, key)?.counts;
    let blake3 = checksum(&path)?;
    Ok(Some(ListedFile { namespace, name, records: counts.records, tombstones: counts.tombstones, blake3 }))
}

fn unused_name(parent: &Path, stamp: &str) -> PathBuf {
    let mut dir = parent.join(stamp);
    let mut number = 1;
    while dir.exists() {
        number += 1;
        dir = parent.join(format!("{stamp}-{number}"));
    }
    dir
}

fn report(manifest: &Manifest, dir: &Path, output: &Output) {
    let mut table = Table::new(["NAMESPACE", "RECORDS", "TOMBSTONES"]);
    for file in &manifest.files {
        table.row([file.namespace.clone(), file.records.to_string(), file.tombstones.to_string()]);
    }
    output.table(&table);
    output.line(format!("saved the backup from {} to {}", moment(manifest.began_at_ms), dir.display()));
    for (region, until_ms) in &manifest.logouts_until_ms {
        match until_ms {
            Some(until_ms) if manifest.began_at_ms.saturating_sub(*until_ms) <= USUAL_LAG_MS => {}
            Some(until_ms) => output.note(format!(
                "the backup may be missing writes and logouts made in region {region} since {}",
                moment(*until_ms)
            )),
            None => output.note(format!(
                "the backup may be missing recent writes and logouts from region {region}: its replication \
                 lag is unknown (reading the lag requires the `operate` role)"
            )),
        }
    }
    output.json(&json!({ "dir": dir, "backup": manifest }));
}
