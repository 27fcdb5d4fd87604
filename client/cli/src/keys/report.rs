//! What a rotation needs to know about each node. It contains no secret, and is part of `sojourn keys status --json`, so
//! that another machine can fetch it.

use serde::{Deserialize, Serialize};
use sojourn_client::cluster_types::{GetStatusResponse, KeyInfo, KeyStatus};
use sojourn_toolkit::cluster::{NodeEntry, NodeStatusView};

#[derive(Serialize, Deserialize)]
pub(super) struct NodeReport {
    #[serde(flatten)]
    pub(super) node: NodeEntry,
    #[serde(flatten)]
    pub(super) outcome: Outcome,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Outcome {
    Unreachable { error: String },
    Responded(KeyReport),
}

#[derive(Serialize, Deserialize)]
pub(super) struct KeyReport {
    /// `None` for an earlier release.
    pub(super) keys: Option<LoadedKeys>,
    /// Why the node has rejected a changed key file.
    pub(super) reload_error: Option<String>,
    pub(super) corrupt_databases: u64,
    pub(super) peers: Vec<String>,
}

/// The JSON form of [`KeyStatus`].
#[derive(Serialize, Deserialize)]
pub(super) struct LoadedKeys {
    pub(super) revision: u64,
    pub(super) cluster: Vec<Key>,
    pub(super) signing: Vec<Key>,
    pub(super) disk: Vec<Key>,
    pub(super) index: Vec<String>,
    pub(super) previous_signing_key_needed_ms: u64,
    pub(super) accepts_tokens_of_first_cluster_key: bool,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) fingerprint: String,
    pub(super) state: String,
}

impl NodeReport {
    pub(super) fn response(&self) -> Option<&KeyReport> {
        match &self.outcome {
            Outcome::Unreachable { .. } => None,
            Outcome::Responded(report) => Some(report),
        }
    }
}

impl From<&NodeStatusView> for NodeReport {
    fn from(view: &NodeStatusView) -> Self {
        let outcome = match &view.status {
            Ok(status) => Outcome::Responded(status.into()),
            Err(error) => Outcome::Unreachable { error: error.clone() },
        };
        Self { node: view.node.clone(), outcome }
    }
}

impl From<&GetStatusResponse> for KeyReport {
    fn from(status: &GetStatusResponse) -> Self {
        let failure = status.reload_failures.iter().find(|failure| failure.setting == "keys");
        Self {
            keys: status.keys.clone().map(LoadedKeys::from),
            reload_error: failure.map(|failure| failure.error.clone()),
            corrupt_databases: status.corrupt_databases,
            peers: status.peers.iter().map(|peer| peer.name.clone()).collect(),
        }
    }
}

impl From<KeyStatus> for LoadedKeys {
    fn from(status: KeyStatus) -> Self {
        Self {
            revision: status.revision,
            cluster: Key::list(status.cluster_keys),
            signing: Key::list(status.signing_keys),
            disk: Key::list(status.disk_keys),
            index: status.index_keys,
            previous_signing_key_needed_ms: status.previous_signing_key_needed_ms,
            accepts_tokens_of_first_cluster_key: status.accepts_tokens_of_first_cluster_key,
        }
    }
}

impl Key {
    pub(super) fn list(keys: Vec<KeyInfo>) -> Vec<Self> {
        keys.into_iter().map(|key| Self { fingerprint: key.fingerprint, state: key.state }).collect()
    }
}
