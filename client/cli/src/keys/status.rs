//! The `sojourn keys status` command, which shows the keys that each node uses.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sojourn_client::cluster_types::{DiskKey, GetStatusResponse, KeyInfo, KeyStatus};
use sojourn_node::internal::KeyState;
use sojourn_toolkit::cluster::{ClusterLocation, NodeStatusView, fetch_member_views};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::report::NodeReport;
use crate::commands::members::REQUEST_TIMEOUT;
use crate::time_format::format_datetime;

/// Prints which cryptographic keys each node uses and when its certificate expires. Warns about unfinished
/// key rotations.
pub(super) async fn run(target: &ClusterLocation, output: &Output) -> Result<(), CliError> {
    let views = fetch_member_views(target, REQUEST_TIMEOUT, false).await?;
    let mut table = Table::new([
        "NODE",
        "REGION",
        "CLUSTER KEY",
        "SIGNING KEY",
        "DISK KEY",
        "INDEX KEYS",
        "CERTIFICATE EXPIRES",
    ]);
    for view in &views {
        let [cluster, signing, disk, ids, expiry] =
            view.status.as_ref().map(key_table_cells).unwrap_or_default();
        table.add_row([
            view.node.name.clone(),
            view.node.region.clone(),
            cluster,
            signing,
            disk,
            ids,
            expiry,
        ]);
    }
    output.print_table(&table);
    let unreachable_nodes =
        views.iter().filter_map(|view| Some((&view.node.name, view.status.as_ref().err()?)));
    unreachable_nodes.for_each(|(name, error)| output.print_line(format!("{name}: {error}")));
    if views.iter().any(|view| disk_key_kind(view) == Some(DiskKey::OwnAndPrevious)) {
        output.print_line(
            "a rotated disk key is still configured: remove keys.previous_disk_key_file and delete that file",
        );
    }
    let statuses: Vec<_> =
        views.iter().filter_map(|view| Some((view.node.name.as_str(), view.status.as_ref().ok()?))).collect();
    for (index, kind) in ["cluster", "signing", "disk"].into_iter().enumerate() {
        let mut lists =
            statuses.iter().filter_map(|(_, status)| status.keys.as_ref()).map(|keys| key_lists(keys)[index]);
        if lists.any(is_rotating) {
            output
                .print_line(format!("a rotation is unfinished: resume it with `sojourn keys rotate {kind}`"));
        }
    }
    missing_session_id_key_warnings(&statuses).into_iter().for_each(|line| output.print_line(line));
    output.print_json(&json!({ "nodes": views.iter().map(node_keys_to_json).collect::<Vec<_>>() }));
    Ok(())
}

fn key_lists(keys: &KeyStatus) -> [&[KeyInfo]; 3] {
    [&keys.cluster_keys, &keys.signing_keys, &keys.disk_keys]
}

fn is_rotating(keys: &[KeyInfo]) -> bool {
    keys.iter()
        .any(|key| [KeyState::Next, KeyState::Previous].map(KeyState::as_str).contains(&key.state.as_str()))
}

/// Names the active key, or returns `None` for an empty list. A signing key may be derived from `id_key`.
fn describe_active_key(keys: &[KeyInfo], id_key: &str) -> Option<String> {
    let active = keys.iter().find(|key| key.state == KeyState::Active.as_str())?;
    let name =
        if active.fingerprint.is_empty() { format!("from {id_key}") } else { active.fingerprint.clone() };
    Some(if is_rotating(keys) { format!("{name} (rotating)") } else { name })
}

fn disk_key_kind(view: &NodeStatusView) -> Option<DiskKey> {
    view.status.as_ref().ok().map(GetStatusResponse::disk_key)
}

/// Returns a warning for each session ID hashing key that is missing on some nodes, although other nodes use
/// it for new sessions. A node without the key cannot find those sessions.
fn missing_session_id_key_warnings(statuses: &[(&str, &GetStatusResponse)]) -> Vec<String> {
    // A node lists the key that it uses for new sessions first.
    let configured =
        statuses.iter().filter(|(_, status)| status.keys.as_ref().is_none_or(|it| it.index_keys.is_empty()));
    let current = configured.filter_map(|(_, status)| status.id_key_fingerprints.first());
    let current: BTreeSet<&String> = current.collect();
    let lines = current.into_iter().filter_map(|key| {
        let lacks = |status: &GetStatusResponse| !status.id_key_fingerprints.contains(key);
        let nodes_without_key: Vec<_> =
            statuses.iter().filter(|(_, status)| lacks(status)).map(|(name, _)| *name).collect();
        let names = nodes_without_key.join(", ");
        (!nodes_without_key.is_empty()).then(|| {
            format!(
                "{names}: missing ID key {key}, which other nodes use to hash new session IDs; add it to \
                 keys.other_id_key_files"
            )
        })
    });
    lines.collect()
}

fn key_table_cells(status: &GetStatusResponse) -> [String; 5] {
    let cert_expiry = match status.certificate_expires_at_ms {
        0 => String::new(),
        at_ms => format_datetime(at_ms),
    };
    let keys = status.keys.clone().unwrap_or_default();
    let id_key = status.id_key_fingerprints.first().unwrap_or(&status.key_fingerprint);
    let [cluster, signing, disk] = key_lists(&keys).map(|list| describe_active_key(list, id_key));
    let id_keys = if keys.index_keys.is_empty() { &status.id_key_fingerprints } else { &keys.index_keys };
    [
        cluster.unwrap_or_else(|| status.key_fingerprint.clone()),
        signing.unwrap_or_default(),
        disk.unwrap_or_else(|| disk_key_label(status.disk_key()).to_owned()),
        id_keys.join(" "),
        cert_expiry,
    ]
}

/// Returns a short label for the kind of key that encrypts a node's disk.
fn disk_key_label(key: DiskKey) -> &'static str {
    match key {
        DiskKey::Unspecified => "unknown",
        DiskKey::Cluster => "cluster",
        DiskKey::Own => "own",
        DiskKey::OwnAndPrevious => "own, replaced",
    }
}

fn node_keys_to_json(view: &NodeStatusView) -> Value {
    let mut node = json!(NodeReport::from(view));
    if let Ok(status) = &view.status {
        node["key_fingerprint"] = json!(status.key_fingerprint);
        node["disk_key"] = json!(disk_key_label(status.disk_key()));
        node["id_key_fingerprints"] = json!(status.id_key_fingerprints);
        node["certificate_expires_at_ms"] = json!(status.certificate_expires_at_ms);
    }
    node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerates_fields_missing_from_older_releases() {
        let status =
            GetStatusResponse { key_fingerprint: "00ff-1234".into(), ..GetStatusResponse::default() };
        assert_eq!(key_table_cells(&status), ["00ff-1234", "", "unknown", "", ""]);
        let disk_key = DiskKey::Own.into();
        let status = GetStatusResponse { disk_key, certificate_expires_at_ms: 1_800_000_000_000, ..status };
        assert_eq!(key_table_cells(&status)[2], "own");
        assert!(key_table_cells(&status)[4].starts_with("2027-01-15"), "{:?}", key_table_cells(&status));
    }

    #[test]
    fn warns_about_nodes_missing_current_id_key() {
        let status_with_keys = |keys: &[&str]| GetStatusResponse {
            id_key_fingerprints: keys.iter().map(|key| (*key).to_owned()).collect(),
            ..GetStatusResponse::default()
        };
        let (old, both, new) = (
            status_with_keys(&["old"]),
            status_with_keys(&["old", "new"]),
            status_with_keys(&["new", "old"]),
        );
        assert!(
            missing_session_id_key_warnings(&[("eu-1", &both), ("eu-2", &new), ("us-1", &both)]).is_empty()
        );
        let lines = missing_session_id_key_warnings(&[("eu-1", &old), ("eu-2", &new), ("us-1", &old)]);
        assert!(lines.len() == 1 && lines[0].starts_with("eu-1, us-1: missing ID key new"), "{lines:?}");
    }
}
