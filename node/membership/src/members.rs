//! The handle of a running membership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Environment;
use sojourn_base::transport::PeerChannels;
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::membership_service_server::MembershipServiceServer;
use sojourn_storage::store::{Store, StoreError};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::core::Core;
use super::service::MembershipRpc;
use super::{Change, ChangeOutcome, Membership, MembershipConfig, MembershipError, MembershipWatch};
use super::{Lobby, LocalNode, start};

/// A node's part in the membership. Dropping it does not stop it; [`Members::shutdown`] does.
#[derive(Clone)]
pub struct Members {
    pub(super) core: Arc<Core>,
    pub(super) verdict: watch::Receiver<Option<MembershipError>>,
    pub(super) stop: CancellationToken,
}

impl Members {
    /// Founds a cluster, joins one through the seeds, or comes back from disk.
    ///
    /// Returns as soon as the node has its replica id (and, if it founds the
    /// cluster, is its first active node). Serve [`Members::service`] right
    /// then: a joining node becomes active only once the leader reaches it.
    /// Coming back needs no other node. Serve [`Lobby::service`] of `lobby` until then:
    /// nodes that start together ask each other whether there is a cluster.
    ///
    /// # Errors
    /// A wrong setting, a disk of another cluster or node, an id that was
    /// removed, a cluster that refuses the node, or none that lets it in within
    /// `join_timeout_ms`.
    pub async fn start(
        local: LocalNode,
        config: MembershipConfig,
        store: Arc<dyn Store>,
        env: Environment,
        channels: Arc<dyn PeerChannels>,
        lobby: &Lobby,
    ) -> Result<Self, MembershipError> {
        start::start(local, config, store, env, channels, lobby).await
    }

    /// Follows the membership; the current one can be read at once.
    #[must_use]
    pub fn watch(&self) -> MembershipWatch {
        self.core.view.clone()
    }

    /// The membership as this node knows it now.
    #[must_use]
    pub fn current(&self) -> Arc<Membership> {
        self.core.view.borrow().clone()
    }

    /// This node's id.
    #[must_use]
    pub fn replica_id(&self) -> ReplicaId {
        self.core.replica
    }

    /// Makes a change, through the leader wherever it is.
    ///
    /// # Errors
    /// A refusal by the cluster's rules, or no leader within `propose_timeout_ms`;
    /// then the change may still be made. Changes are idempotent: ask again.
    pub async fn propose(&self, change: &Change) -> Result<ChangeOutcome, MembershipError> {
        self.propose_within(self.propose_timeout(), change).await
    }

    /// As [`Self::propose`], but no longer than `timeout`.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_within(
        &self,
        timeout: Duration,
        change: &Change,
    ) -> Result<ChangeOutcome, MembershipError> {
        match self.core.propose_within(timeout, change).await? {
            ChangeOutcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok(outcome),
        }
    }

    /// How long a change may take to be committed.
    #[must_use]
    pub fn propose_timeout(&self) -> Duration {
        Duration::from_millis(self.core.config.propose_timeout_ms)
    }

    /// The most voters that the cluster is to have, as far as this node's configuration says.
    #[must_use]
    pub fn voters_max(&self) -> u32 {
        self.core.config.voters_max
    }

    /// Term and index of the last entry in this node's log; zeros if there is none.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn log_end(&self) -> Result<(u64, u64), MembershipError> {
        self.core.log.end().await
    }

    /// Has this node look for another one that it has lost, until it has met it again.
    pub fn meet_again(&self, replica: ReplicaId) {
        self.core.meeting.lose(replica);
    }

    /// Resolves once the disk has failed under the membership. Raft ends by itself after a failure of its own, but not
    /// after one of [`Self::log_end`] or of what is noted of other nodes' addresses.
    pub async fn disk_failed(&self) -> StoreError {
        self.core.disk.failed().await
    }

    /// Resolves when this node may not run any longer: it was removed, or its disk failed.
    pub async fn stopped(&self) -> MembershipError {
        let mut verdict = self.verdict.clone();
        let told = verdict.wait_for(Option::is_some).await.ok().and_then(|verdict| verdict.clone());
        told.unwrap_or(MembershipError::Stopped { detail: "the node is shutting down".to_owned() })
    }

    /// How far each of Raft's members lags behind the leader's log, in entries;
    /// empty unless this node leads.
    #[must_use]
    pub fn lag_entries(&self) -> BTreeMap<ReplicaId, u64> {
        let metrics = self.core.raft.metrics().borrow().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let lag = |(id, matched): (u64, Option<super::raft_types::LogId>)| {
            let matched = matched.map_or(0, |matched| matched.index);
            (super::raft_types::replica_of(id), last.saturating_sub(matched))
        };
        metrics.replication.unwrap_or_default().into_iter().map(lag).collect()
    }

    /// The gRPC service for other nodes. It needs [`crate::security::PeerIdentity`]
    /// as an extension of each request.
    #[must_use]
    pub fn service(&self) -> MembershipServiceServer<MembershipRpc> {
        let bytes_max = self.core.config.message_bytes_max;
        MembershipServiceServer::new(MembershipRpc { core: self.core.clone() })
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max)
    }

    /// Stops. The node stays a member and may come back.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        let ended = tokio::time::timeout(Duration::from_secs(5), self.core.raft.shutdown());
        if !matches!(ended.await, Ok(Ok(()))) {
            sojourn_base::warn!("the membership service did not shut down cleanly");
        }
    }
}
