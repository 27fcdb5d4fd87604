//! Previews an import or a restore.

use sojourn_client::Client;
use sojourn_node::directory::NamespacePolicy;
use sojourn_toolkit::error::CliError;

use super::import::group_by_namespace;
use super::key::ExportEncryptionKey;
use super::merge::MergingReader;
use super::read::VerifiedExportFile;
use crate::commands::policy_settings::PolicySettings;
use crate::confirm::{Census, Plan, SessionCount, SettingChange, warn_about_lagging_regions};

/// `files` must be sorted newest first.
pub(crate) async fn plan_import(
    client: &Client,
    files: &[VerifiedExportFile],
    key: &ExportEncryptionKey,
) -> Result<Plan, CliError> {
    let files_by_namespace = group_by_namespace(files);
    let namespaces: Vec<&str> = files_by_namespace.keys().copied().collect();
    let records: u64 = files.iter().map(|file| file.record_counts.non_tombstone_records).sum();
    let tombstones: u64 = files.iter().map(|file| file.record_counts.tombstones).sum();
    let mut plan = Plan::new(format!(
        "merge {records} records and {tombstones} tombstones into these namespaces: {}",
        namespaces.join(", ")
    ));
    plan.is_destructive = true;
    for (namespace, files) in &files_by_namespace {
        let Some(imported) = read_policy(files, key)? else { continue };
        let changes = PolicySettings::fetch_as_admin(client, namespace).await?.changes_to(&imported);
        let qualify =
            |it: SettingChange| SettingChange { setting: format!("{namespace} {}", it.setting), ..it };
        plan.changes.extend(changes.into_iter().map(qualify));
    }
    if !plan.changes.is_empty() {
        plan.warnings
            .push("the policies differ as shown; for each setting, the later change wins".to_owned());
    }
    let (census, lagging_regions) =
        tokio::join!(Census::take(client, None), warn_about_lagging_regions(client));
    plan.sessions = census.count_live(namespaces).as_upper_bound();
    if plan.sessions != SessionCount::Exact(0) {
        plan.warnings
            .push("a live session ends only if a logout or a tombstone in the files covers it".to_owned());
    }
    plan.warnings.extend(census.describe_gap());
    plan.add_lagging_regions(lagging_regions);
    Ok(plan)
}

/// Reads only the global partition, which comes first.
fn read_policy(
    files: &[&VerifiedExportFile],
    key: &ExportEncryptionKey,
) -> Result<Option<PolicySettings>, CliError> {
    let mut reader = MergingReader::open(files, key)?;
    while let Some(record) = reader.next_key()?.and_then(|merged| merged.global_state) {
        let policy = NamespacePolicy::from_record(&record);
        if policy.version > 0 {
            return Ok(Some(PolicySettings::from_model(&policy)));
        }
    }
    Ok(None)
}
