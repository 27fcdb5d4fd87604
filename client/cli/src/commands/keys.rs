//! The `sojourn keys` command, which shows the keys that each node uses.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sojourn_client::cluster_types::{DiskKey, GetStatusResponse};
use sojourn_toolkit::cluster::{ClusterLocation, NodeStatusView, fetch_member_views};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::members::REQUEST_TIMEOUT;
use crate::args::KeysCommand;
use crate::time_format::format_datetime;

/// Prints which cryptographic keys each node uses and when its certificate expires. Warns about unfinished
/// key rotations.
pub(crate) async fn run(
    target: &ClusterLocation,
    command: KeysCommand,
    output: &Output,
) -> Result<(), CliError> {
    let KeysCommand::Status = command;
    let views = fetch_member_views(target, REQUEST_TIMEOUT, false).await?;
    let mut table =
        Table::new(["NODE", "REGION", "CLUSTER KEY", "DISK KEY", "ID KEYS", "CERTIFICATE EXPIRES"]);
    for view in &views {
        let statuses = view.status.as_ref().map(key_table_cells).unwrap_or_default();
        let [cluster_key, disk_key, id_keys, cert_expiry] = statuses;
        let node = &view.node;
        table.add_row([node.name.clone(), node.region.clone(), cluster_key, disk_key, id_keys, cert_expiry]);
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
    missing_session_id_key_warnings(&statuses).into_iter().for_each(|line| output.print_line(line));
    output.print_json(&json!({ "nodes": views.iter().map(node_keys_to_json).collect::<Vec<_>>() }));
    Ok(())
}

fn disk_key_kind(view: &NodeStatusView) -> Option<DiskKey> {
    view.status.as_ref().ok().map(GetStatusResponse::disk_key)
}

/// Returns a warning for each session ID hashing key that is missing on some nodes, although other nodes use
/// it for new sessions. A node without the key cannot find those sessions.
fn missing_session_id_key_warnings(statuses: &[(&str, &GetStatusResponse)]) -> Vec<String> {
    // A node lists the key that it uses for new sessions first.
    let current = statuses.iter().filter_map(|(_, status)| status.id_key_fingerprints.first());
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

fn key_table_cells(status: &GetStatusResponse) -> [String; 4] {
    let cert_expiry = match status.certificate_expires_at_ms {
        0 => String::new(),
        at_ms => format_datetime(at_ms),
    };
    let id_keys = status.id_key_fingerprints.join(" ");
    [status.key_fingerprint.clone(), disk_key_label(status.disk_key()).to_owned(), id_keys, cert_expiry]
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
    let node = &view.node;
    match &view.status {
        Ok(status) => json!({
            "name": node.name, "region": node.region, "key_fingerprint": status.key_fingerprint,
            "disk_key": disk_key_label(status.disk_key()), "id_key_fingerprints": status.id_key_fingerprints,
            "certificate_expires_at_ms": status.certificate_expires_at_ms,
        }),
        Err(error) => json!({ "name": node.name, "region": node.region, "error": error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerates_fields_missing_from_older_releases() {
        let status =
            GetStatusResponse { key_fingerprint: "00ff-1234".into(), ..GetStatusResponse::default() };
        assert_eq!(key_table_cells(&status), ["00ff-1234", "unknown", "", ""]);
        let disk_key = DiskKey::Own.into();
        let status = GetStatusResponse { disk_key, certificate_expires_at_ms: 1_800_000_000_000, ..status };
        assert_eq!(key_table_cells(&status)[1], "own");
        assert!(key_table_cells(&status)[3].starts_with("2027-01-15"), "{:?}", key_table_cells(&status));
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
