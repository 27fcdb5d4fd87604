//! What each node stores about the whole cluster: its data format, its index keys, and the default of
//! `replication.minority`.
//!
//! The record is not in Raft, because the previous release must be able to read the Raft log. A new node receives it
//! when it joins, and members merge their records whenever they exchange addresses. Its values only grow.
//!
//! An upgrade is finalized in two steps (`finalize`). A node first *requires* the new format, so that the previous
//! release cannot open its disk. It *writes* the new format, and rejects older peers, once every member requires it. Data
//! in the new format therefore never reaches a disk that can be rolled back.

mod finalize;
mod index_keys;
mod keeper;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use serde::{Deserialize, Serialize};
use sojourn_proto::membership::v1 as pb;
use sojourn_storage::internal::PREVIOUS_DATA_FORMAT;
use sojourn_storage::store::keys::DISK_FORMAT_VERSION;

pub use self::finalize::{AddIndexKeysError, FinalizeError};
pub(crate) use self::keeper::RecordKeeper;

/// What a node does when it cannot reach a majority of a region of three or more nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MinorityPolicy {
    /// It keeps serving, unless it learns that a majority is serving without it.
    Serve,
    /// It stops serving until a majority returns, or an operator lets it serve alone.
    Stop,
}

impl MinorityPolicy {
    /// Returns the value as the configuration file spells it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Serve => "serve",
            Self::Stop => "stop",
        }
    }
}

/// What a node's own files contribute to the record, and to the checks of joining nodes.
#[derive(Clone, Default)]
pub struct RecordInputs {
    /// The policy that a new cluster records, instead of [`MinorityPolicy::Stop`].
    pub minority: Option<MinorityPolicy>,
    /// The index keys to record if the cluster has none.
    pub index_keys: Vec<String>,
    /// The revision of the cluster key file that the node uses. A new node must have at least the same.
    pub key_file_revision: Arc<AtomicU64>,
}

/// One node's record. The default describes a cluster that an older release bootstrapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The data format that a release must support to open this node's disk, or to join through it.
    pub required_format: u32,
    /// The data format that this node may write, and that its peers must support.
    pub cluster_format: u32,
    /// The policy that was recorded at bootstrap.
    pub minority: Option<MinorityPolicy>,
}

impl Default for ClusterRecord {
    fn default() -> Self {
        Self { required_format: PREVIOUS_DATA_FORMAT, cluster_format: PREVIOUS_DATA_FORMAT, minority: None }
    }
}

impl ClusterRecord {
    pub(crate) fn of_new_cluster(configured: Option<MinorityPolicy>) -> Self {
        let minority = configured.or(Some(MinorityPolicy::Stop));
        Self { required_format: DISK_FORMAT_VERSION, cluster_format: DISK_FORMAT_VERSION, minority }
    }

    /// Returns whether the cluster writes the data format of this release.
    #[must_use]
    pub fn is_finalized(self) -> bool {
        self.cluster_format >= DISK_FORMAT_VERSION
    }

    /// Returns the policy of a node whose configuration has the value `configured`.
    #[must_use]
    pub fn effective_minority(self, configured: Option<MinorityPolicy>) -> MinorityPolicy {
        configured.or(self.minority).unwrap_or(MinorityPolicy::Serve)
    }

    fn merge(self, other: Self) -> Self {
        // Cap the format, so that this release can always reopen its data directory.
        let required_format = self.required_format.max(other.required_format.min(DISK_FORMAT_VERSION));
        let cluster_format = self.cluster_format.max(other.cluster_format.min(required_format));
        Self { required_format, cluster_format, minority: self.minority.or(other.minority) }
    }

    pub(crate) fn from_message(message: &pb::ClusterRecord) -> Self {
        let to_policy = |may_serve| if may_serve { MinorityPolicy::Serve } else { MinorityPolicy::Stop };
        Self {
            required_format: message.required_format,
            cluster_format: message.cluster_format,
            minority: message.minority_may_serve.map(to_policy),
        }
    }
}
