//! Compares a key file with the keys that the nodes report, and finds what still needs an old key.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use sojourn_client::cluster_types::{GetStatusResponse, KeyInfo, KeyStatus};
use sojourn_node::api::internal::describe_keys;
use sojourn_node::internal::{KeyFile, KeyKind, KeyState};
use sojourn_toolkit::cluster::NodeStatusView;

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
    pub(super) confirmed: Vec<(&'a NodeStatusView, &'a GetStatusResponse)>,
    /// The nodes that report an earlier step, or do not respond.
    pub(super) pending: Vec<&'a NodeStatusView>,
    /// Members that only the other nodes' statuses name, such as one that has just joined.
    pub(super) unlisted: BTreeSet<&'a str>,
}

impl<'a> Rollout<'a> {
    pub(super) fn of(
        file: &KeyFile,
        kind: KeyKind,
        views: &'a [NodeStatusView],
    ) -> Result<Self, RolloutError> {
        let mut rollout = Self::default();
        for view in views {
            let Ok(status) = &view.status else {
                rollout.pending.push(view);
                continue;
            };
            let peers = status.peers.iter().map(|peer| peer.name.as_str());
            rollout.unlisted.extend(peers.filter(|name| views.iter().all(|it| it.node.name != *name)));
            match has_loaded(file, kind, &view.node.name, status)? {
                Some(true) => rollout.confirmed.push((view, status)),
                Some(false) => rollout.pending.push(view),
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
        let describe = |view: &&NodeStatusView| match &view.status {
            Err(_) => format!("{} (no response)", view.node.name),
            Ok(status) => match status.reload_failures.iter().find(|failure| failure.setting == "keys") {
                Some(failure) => format!("{} ({})", view.node.name, failure.error),
                None => view.node.name.clone(),
            },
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
            .map(|(view, _)| &*view.node.name)
    }

    fn keys(&self) -> impl Iterator<Item = &KeyStatus> {
        self.confirmed.iter().filter_map(|(_, status)| status.keys.as_ref())
    }
}

/// Returns whether a node has loaded exactly `file`, or `None` if it has another disk key.
fn has_loaded(
    file: &KeyFile,
    kind: KeyKind,
    name: &str,
    status: &GetStatusResponse,
) -> Result<Option<bool>, RolloutError> {
    // The previous release cannot read the rotated file, so no node may be able to return to it.
    let keys = status.keys.as_ref().filter(|keys| !keys.index_keys.is_empty());
    let keys = keys.ok_or_else(|| RolloutError::NotUpgraded(name.to_owned()))?;
    let own = describe_keys(file, if kind == KeyKind::Disk { kind } else { KeyKind::Cluster });
    let is_in_file = |key: &KeyInfo| own.iter().any(|it| it.fingerprint == key.fingerprint);
    let is_cluster_key_file = keys.cluster_keys.first().is_some_and(is_in_file);
    if kind == KeyKind::Disk {
        let has_active_key =
            keys.disk_keys.iter().any(|key| key.state == KeyState::Active.as_str() && is_in_file(key));
        return match (keys.disk_keys.iter().any(is_in_file), has_active_key) {
            _ if is_cluster_key_file => Err(RolloutError::NotADiskKey),
            (false, _) => Ok(None),
            (true, false) => Err(RolloutError::OutdatedCopy(name.to_owned())),
            (true, true) => Ok(Some(keys.disk_keys == own)),
        };
    }
    if !is_cluster_key_file {
        return Err(RolloutError::OtherCluster(name.to_owned()));
    }
    let is_equal = keys.cluster_keys == own && keys.signing_keys == describe_keys(file, KeyKind::Signing);
    match keys.revision.cmp(&file.revision()) {
        Ordering::Less => Ok(Some(false)),
        Ordering::Equal if is_equal => Ok(Some(true)),
        Ordering::Equal => Err(RolloutError::ConcurrentRotation(name.to_owned())),
        Ordering::Greater => Err(RolloutError::OutdatedCopy(name.to_owned())),
    }
}
