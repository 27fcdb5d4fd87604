//! The `sojourn keys` command, which shows the keys that each node uses.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sojourn_client::cluster_types::{DiskKey, GetStatusResponse};
use sojourn_toolkit::cluster::{NodeView, Place, views_of};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::members::TIMEOUT;
use crate::args::KeysCommand;
use crate::times::moment;

/// Prints each node's keys and certificate expiry, and warns about unfinished key rotations.
pub(crate) async fn run(place: &Place, command: KeysCommand, output: &Output) -> Result<(), CliError> {
    let KeysCommand::Status = command;
    let views = views_of(place, TIMEOUT, false).await?;
    let mut table =
        Table::new(["NODE", "REGION", "CLUSTER KEY", "DISK KEY", "ID KEYS", "CERTIFICATE EXPIRES"]);
    for view in &views {
        let told = view.status.as_ref().map(cells).unwrap_or_default();
        let [cluster_key, disk_key, id_keys, good_until] = told;
        let node = &view.node;
        table.row([node.name.clone(), node.region.clone(), cluster_key, disk_key, id_keys, good_until]);
    }
    output.table(&table);
    let silent = views.iter().filter_map(|view| Some((&view.node.name, view.status.as_ref().err()?)));
    silent.for_each(|(name, error)| output.line(format!("{name}: {error}")));
    if views.iter().any(|view| disk_key_of(view) == Some(DiskKey::OwnAndPrevious)) {
        output.line(
            "a rotated disk key is still configured: remove keys.previous_disk_key_file and delete that file",
        );
    }
    let told: Vec<_> =
        views.iter().filter_map(|view| Some((view.node.name.as_str(), view.status.as_ref().ok()?))).collect();
    unknown_id_keys(&told).into_iter().for_each(|line| output.line(line));
    output.json(&json!({ "nodes": views.iter().map(view_json).collect::<Vec<_>>() }));
    Ok(())
}

fn disk_key_of(view: &NodeView) -> Option<DiskKey> {
    view.status.as_ref().ok().map(GetStatusResponse::disk_key)
}

/// Returns a warning for each ID key that is used for new sessions but is missing on some nodes. Those nodes
/// would not find the new sessions.
fn unknown_id_keys(told: &[(&str, &GetStatusResponse)]) -> Vec<String> {
    // A node lists the key that it uses for new sessions first.
    let current = told.iter().filter_map(|(_, status)| status.id_key_fingerprints.first());
    let current: BTreeSet<&String> = current.collect();
    let lines = current.into_iter().filter_map(|key| {
        let lacks = |status: &GetStatusResponse| !status.id_key_fingerprints.contains(key);
        let without: Vec<_> =
            told.iter().filter(|(_, status)| lacks(status)).map(|(name, _)| *name).collect();
        let names = without.join(", ");
        (!without.is_empty()).then(|| {
            format!(
                "{names}: missing ID key {key}, which other nodes use to hash new session IDs; add it to \
                 keys.other_id_key_files"
            )
        })
    });
    lines.collect()
}

fn cells(status: &GetStatusResponse) -> [String; 4] {
    let good_until = match status.certificate_expires_at_ms {
        0 => String::new(),
        at_ms => moment(at_ms),
    };
    let id_keys = status.id_key_fingerprints.join(" ");
    [status.key_fingerprint.clone(), name(status.disk_key()).to_owned(), id_keys, good_until]
}

/// Returns a short label for the kind of key that encrypts a node's disk.
fn name(key: DiskKey) -> &'static str {
    match key {
        DiskKey::Unspecified => "unknown",
        DiskKey::Cluster => "cluster",
        DiskKey::Own => "own",
        DiskKey::OwnAndPrevious => "own, replaced",
    }
}

fn view_json(view: &NodeView) -> Value {
    let node = &view.node;
    match &view.status {
        Ok(status) => json!({
            "name": node.name, "region": node.region, "key_fingerprint": status.key_fingerprint,
            "disk_key": name(status.disk_key()), "id_key_fingerprints": status.id_key_fingerprints,
            "certificate_expires_at_ms": status.certificate_expires_at_ms,
        }),
        Err(error) => json!({ "name": node.name, "region": node.region, "error": error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_an_earlier_release_tells_less() {
        let status =
            GetStatusResponse { key_fingerprint: "00ff-1234".into(), ..GetStatusResponse::default() };
        assert_eq!(cells(&status), ["00ff-1234", "unknown", "", ""]);
        let disk_key = DiskKey::Own.into();
        let status = GetStatusResponse { disk_key, certificate_expires_at_ms: 1_800_000_000_000, ..status };
        assert_eq!(cells(&status)[1], "own");
        assert!(cells(&status)[3].starts_with("2027-01-15"), "{:?}", cells(&status));
    }

    #[test]
    fn nodes_that_would_not_find_new_sessions_are_named() {
        let of = |keys: &[&str]| GetStatusResponse {
            id_key_fingerprints: keys.iter().map(|key| (*key).to_owned()).collect(),
            ..GetStatusResponse::default()
        };
        let (old, both, new) = (of(&["old"]), of(&["old", "new"]), of(&["new", "old"]));
        assert!(unknown_id_keys(&[("eu-1", &both), ("eu-2", &new), ("us-1", &both)]).is_empty());
        let lines = unknown_id_keys(&[("eu-1", &old), ("eu-2", &new), ("us-1", &old)]);
        assert!(lines.len() == 1 && lines[0].starts_with("eu-1, us-1: missing ID key new"), "{lines:?}");
    }
}
