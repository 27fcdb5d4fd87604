//! Compares a key file with the keys that the nodes report, and finds what still needs an old key.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use sojourn_node::api::internal::describe_keys;
use sojourn_node::internal::{KeyFile, KeyKind, KeyState};

use super::report::{Key, KeyReport, LoadedKeys, NodeReport};

/// Why a file cannot be rolled out to a cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RolloutError {
    #[error("{0} cannot rotate keys yet; upgrade all nodes, and run `sojourn upgrade finalize`")]
    NotUpgraded(String),
    #[error("this is not the cluster key file of {0}; compare it with `sojourn keys status`")]
    OtherCluster(String),
    #[error("{0} has a newer version of this file; fetch that node's file, and repeat the command")]
    OutdatedCopy(String),
    #[error(
        "{0} has another file with the same revision, from a concurrent rotation. Stop that one, copy one of the files \
         to all nodes, restart those that had the other, and repeat the command with it"
    )]
    ConcurrentRotation(String),
    #[error(
        "no responding node has this file in keys.disk_key_file; without that setting, rotate the cluster key"
    )]
    UnusedDiskKey,
    #[error("this is the cluster key file; run `sojourn keys rotate cluster`")]
    NotADiskKey,
}

/// How far a file has reached the nodes that use it.
#[derive(Default)]
pub(super) struct Rollout<'a> {
    pub(super) confirmed: Vec<(&'a NodeReport, &'a KeyReport)>,
    /// The nodes that report an earlier step, or do not respond.
    pub(super) pending: Vec<&'a NodeReport>,
    /// Members that only the other nodes' statuses name, such as one that has just joined.
    pub(super) unlisted: BTreeSet<&'a str>,
}

impl<'a> Rollout<'a> {
    pub(super) fn of(file: &KeyFile, kind: KeyKind, reports: &'a [NodeReport]) -> Result<Self, RolloutError> {
        let mut rollout = Self::default();
        for report in reports {
            let Some(status) = report.response() else {
                rollout.pending.push(report);
                continue;
            };
            let peers = status.peers.iter().map(String::as_str);
            rollout.unlisted.extend(peers.filter(|name| reports.iter().all(|it| it.node.name != *name)));
            match has_loaded(file, kind, &report.node.name, status)? {
                Some(true) => rollout.confirmed.push((report, status)),
                Some(false) => rollout.pending.push(report),
                None => {}
            }
        }
        if kind == KeyKind::Disk && rollout.confirmed.is_empty() && rollout.pending.is_empty() {
            return Err(RolloutError::UnusedDiskKey);
        }
        Ok(rollout)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.pending.is_empty() && self.unlisted.is_empty()
    }

    /// Names each node that has not confirmed the file, with the reason if it is known.
    pub(super) fn describe_pending(&self) -> String {
        let describe = |report: &&NodeReport| match report.response().map(|status| &status.reload_error) {
            None => format!("{} (no response)", report.node.name),
            Some(Some(error)) => format!("{} ({error})", report.node.name),
            Some(None) => report.node.name.clone(),
        };
        let unlisted = self.unlisted.iter().map(|name| format!("{name} (address unknown)"));
        self.pending.iter().map(describe).chain(unlisted).collect::<Vec<_>>().join(", ")
    }

    /// Returns for how many more milliseconds the nodes know of a valid token with the old signing key.
    pub(super) fn previous_signing_key_needed_ms(&self) -> u64 {
        self.keys().map(|keys| keys.previous_signing_key_needed_ms).max().unwrap_or(0)
    }

    pub(super) fn accepts_tokens_of_first_cluster_key(&self) -> bool {
        self.keys().any(|keys| keys.accepts_tokens_of_first_cluster_key)
    }

    /// Returns a node with a set-aside database, which only the old disk key can open.
    pub(super) fn node_with_corrupt_database(&self) -> Option<&str> {
        self.confirmed
            .iter()
            .find(|(_, status)| status.corrupt_databases > 0)
            .map(|(report, _)| &*report.node.name)
    }

    fn keys(&self) -> impl Iterator<Item = &LoadedKeys> {
        self.confirmed.iter().filter_map(|(_, status)| status.keys.as_ref())
    }
}

/// Returns whether a node has loaded exactly `file`, or `None` if it has another disk key.
fn has_loaded(
    file: &KeyFile,
    kind: KeyKind,
    name: &str,
    status: &KeyReport,
) -> Result<Option<bool>, RolloutError> {
    // The previous release cannot read the rotated file, so no node may be able to return to it.
    let keys = status.keys.as_ref().filter(|keys| !keys.index.is_empty());
    let keys = keys.ok_or_else(|| RolloutError::NotUpgraded(name.to_owned()))?;
    let describe = |kind| Key::list(describe_keys(file, kind));
    let own = describe(if kind == KeyKind::Disk { kind } else { KeyKind::Cluster });
    let is_in_file = |key: &Key| own.iter().any(|it| it.fingerprint == key.fingerprint);
    let is_cluster_key_file = keys.cluster.first().is_some_and(is_in_file);
    if kind == KeyKind::Disk {
        let has_active_key =
            keys.disk.iter().any(|key| key.state == KeyState::Active.as_str() && is_in_file(key));
        return match (keys.disk.iter().any(is_in_file), has_active_key) {
            _ if is_cluster_key_file => Err(RolloutError::NotADiskKey),
            (false, _) => Ok(None),
            (true, false) => Err(RolloutError::OutdatedCopy(name.to_owned())),
            (true, true) => Ok(Some(keys.disk == own)),
        };
    }
    if !is_cluster_key_file {
        return Err(RolloutError::OtherCluster(name.to_owned()));
    }
    let is_equal = keys.cluster == own && keys.signing == describe(KeyKind::Signing);
    match keys.revision.cmp(&file.revision()) {
        Ordering::Less => Ok(Some(false)),
        Ordering::Equal if is_equal => Ok(Some(true)),
        Ordering::Equal => Err(RolloutError::ConcurrentRotation(name.to_owned())),
        Ordering::Greater => Err(RolloutError::OutdatedCopy(name.to_owned())),
    }
}
