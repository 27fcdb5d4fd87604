//! The reasons why a node is not ready, and what follows from each.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_base::security::KeyFingerprint;
use sojourn_proto::cluster::v1::NodeFault;
use sojourn_storage::engine::ClockError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Problem {
    #[error("the node is starting")]
    Starting,
    #[error("the node is shutting down")]
    ShuttingDown,
    #[error(
        "WRONG_CLUSTER_KEY: this node's cluster key has fingerprint {local}, but most nodes use {majority}, so it \
         cannot find their sessions; replace it with a node that has the correct key in keys.cluster_key_file"
    )]
    WrongClusterKey { local: KeyFingerprint, majority: KeyFingerprint },
    #[error(transparent)]
    Clock(ClockError),
    #[error("the node has just started and is waiting for other nodes in its region: {0}")]
    AwaitingRegion(String),
    #[error("the node is drained: other nodes serve its partitions")]
    Drained,
    #[error("the node is not an active cluster member yet")]
    NotActive,
    #[error("the node's certificate has expired; renew it, or correct the node's clock")]
    CertificateExpired,
    #[error("the node's certificate is not valid yet; reissue it, or correct the node's clock")]
    CertificateNotYetValid,
    #[error("{0}")]
    DiskFailed(String),
    #[error(
        "the node's data was corrupt, and it is copying its partitions from other replicas; if they are gone, \
         restore a backup, or accept the loss with `sojourn node serve-alone`"
    )]
    Rebuilding,
    #[error("the background worker {0:?} has stopped; restart the node")]
    WorkerStopped(&'static str),
    #[error("the node is excluded from its region's in-sync set ({})", fault_label(*.0))]
    Excluded(NodeFault),
    #[error(
        "the node cannot reach a majority of its region; if the other nodes are down, run \
         `sojourn node serve-alone`"
    )]
    NoMajority,
    #[error("the node is catching up: it is waiting to hear from its peers")]
    AwaitingPeers,
    #[error("the node is catching up: {0} writes are still missing")]
    MissingWrites(u64),
    #[error("the node is catching up: it lacks the cluster's access rules")]
    MissingAccessRules,
    #[error("the node cannot write its audit log, so it rejects logins (audit.on_failure)")]
    AuditLogFailed,
}

impl Problem {
    /// Returns whether the node rejects every request. A node that is catching up can still forward them, and
    /// one whose disk has failed can still read. That matters where no other node can take over.
    pub(super) fn rejects_requests(&self) -> bool {
        !matches!(
            self,
            Self::Starting
                | Self::DiskFailed(_)
                | Self::AwaitingPeers
                | Self::MissingWrites(_)
                | Self::MissingAccessRules
                | Self::AuditLogFailed
        )
    }

    /// Returns the fault for which the node asks its region to evict it.
    pub(super) fn local_fault(&self) -> Option<NodeFault> {
        match self {
            Self::Clock(ClockError::Off { .. }) => Some(NodeFault::Clock),
            Self::CertificateExpired | Self::CertificateNotYetValid => Some(NodeFault::Certificate),
            Self::DiskFailed(_) | Self::Rebuilding => Some(NodeFault::Disk),
            Self::WorkerStopped(_) => Some(NodeFault::Worker),
            _ => None,
        }
    }
}

/// Returns the name of a fault in metrics and status output, such as `out_of_sync`.
#[must_use]
pub fn fault_label(fault: NodeFault) -> String {
    match fault {
        NodeFault::Unspecified => "recovering".to_owned(),
        _ => fault.as_str_name().trim_start_matches("NODE_FAULT_").to_ascii_lowercase(),
    }
}
