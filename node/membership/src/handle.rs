//! The handle through which the rest of the node uses the membership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::membership_service_server::MembershipServiceServer;
use sojourn_storage::store::StoreError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::core::MembershipCore;
use super::service::{JoinObserver, MembershipServiceImpl};
use super::{ChangeOutcome, Membership, MembershipChange, MembershipError, MembershipWatch};

/// A handle to this node's running membership service. Dropping the handle does not stop the service; call
/// [`MembershipHandle::shutdown`].
#[derive(Clone)]
pub struct MembershipHandle {
    pub(super) membership_core: Arc<MembershipCore>,
    pub(super) fatal_error_receiver: watch::Receiver<Option<MembershipError>>,
    pub(super) shutdown_token: CancellationToken,
}

impl MembershipHandle {
    /// Returns a receiver that provides the current membership and notifies of changes.
    #[must_use]
    pub fn watch(&self) -> MembershipWatch {
        self.membership_core.membership_watch.clone()
    }

    /// Returns this node's current view of the membership.
    #[must_use]
    pub fn current_membership(&self) -> Arc<Membership> {
        self.membership_core.membership_watch.borrow().clone()
    }

    /// Returns this node's replica ID.
    #[must_use]
    pub fn replica_id(&self) -> ReplicaId {
        self.membership_core.local_replica_id
    }

    /// Commits a membership change through the Raft leader.
    ///
    /// # Errors
    /// Fails if the cluster rejects the change, or if no leader commits it within `propose_timeout_ms`. After
    /// a timeout, the change may still be committed. Changes are idempotent, so it is safe to retry.
    pub async fn propose(&self, change: &MembershipChange) -> Result<ChangeOutcome, MembershipError> {
        self.propose_with_timeout(self.raft_proposal_timeout(), change).await
    }

    /// Commits a membership change like [`Self::propose`], but with the given timeout.
    ///
    /// # Errors
    /// Fails if the cluster rejects the change, or if no leader commits it within `timeout`.
    pub async fn propose_with_timeout(
        &self,
        timeout: Duration,
        change: &MembershipChange,
    ) -> Result<ChangeOutcome, MembershipError> {
        match self.membership_core.propose_with_retries(timeout, change).await? {
            ChangeOutcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok(outcome),
        }
    }

    /// Returns the configured time limit for committing a membership change through Raft.
    #[must_use]
    pub fn raft_proposal_timeout(&self) -> Duration {
        Duration::from_millis(self.membership_core.config.propose_timeout_ms)
    }

    /// Returns the maximum number of Raft voters, according to this node's configuration.
    #[must_use]
    pub fn voters_max(&self) -> u32 {
        self.membership_core.config.voters_max
    }

    /// Returns the term and index of the last entry in this node's Raft log, or `(0, 0)` if there is none.
    ///
    /// # Errors
    /// Never fails, and never waits for the disk.
    pub async fn last_log_term_and_index(&self) -> Result<(u64, u64), MembershipError> {
        Ok(self.membership_core.log_store.last_term_and_index())
    }

    /// Starts looking for a peer whose connection was lost, in case its address has changed. This node keeps
    /// contacting the peer and the seed nodes until it has exchanged addresses with the peer.
    pub fn rediscover_peer(&self, replica: ReplicaId) {
        self.membership_core.address_exchange.mark_peer_disconnected(replica);
    }

    /// Unstable. Reports that `peer` has a layout that Raft has not delivered to this node.
    #[doc(hidden)]
    pub fn catch_up_with(&self, peer: ReplicaId) {
        self.membership_core.peer_ahead.send_replace(peer);
    }

    /// Waits until a read or write of the membership data fails with a disk error, and returns the error.
    ///
    /// This includes Raft's own disk operations, whose failure also stops Raft. It also includes the read in
    /// [`Self::last_log_term_and_index`] and the writes that save peer addresses.
    pub async fn wait_for_disk_error(&self) -> StoreError {
        self.membership_core.disk.wait_for_failure().await
    }

    /// Waits until this node must stop, for example because it was removed or its disk failed, and returns
    /// the reason.
    pub async fn wait_for_fatal_error(&self) -> MembershipError {
        let mut receiver = self.fatal_error_receiver.clone();
        let reason = receiver.wait_for(Option::is_some).await.ok().and_then(|receiver| receiver.clone());
        reason.unwrap_or(MembershipError::Stopped { detail: "the node is shutting down".to_owned() })
    }

    /// Returns the replication lag of each Raft member, as the number of log entries by which it is behind
    /// the leader. The map is empty unless this node is the leader.
    #[must_use]
    pub fn log_entry_lag_by_member(&self) -> BTreeMap<ReplicaId, u64> {
        let metrics = self.membership_core.raft.metrics().borrow().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let lag = |(id, matched): (u64, Option<super::raft_types::LogId>)| {
            let matched = matched.map_or(0, |matched| matched.index);
            (super::raft_types::to_replica_id(id), last.saturating_sub(matched))
        };
        metrics.replication.unwrap_or_default().into_iter().map(lag).collect()
    }

    /// Returns the gRPC service for other nodes. Each request must carry a [`sojourn_base::security::PeerIdentity`]
    /// extension.
    #[must_use]
    pub fn service(&self) -> MembershipServiceServer<MembershipServiceImpl> {
        self.service_with_join_observer(None)
    }

    /// Unstable. Like [`Self::service`], but reports the outcome of each join request.
    #[doc(hidden)]
    #[must_use]
    pub fn service_with_join_observer(
        &self,
        join_observer: Option<JoinObserver>,
    ) -> MembershipServiceServer<MembershipServiceImpl> {
        let bytes_max = self.membership_core.config.message_bytes_max;
        MembershipServiceServer::new(MembershipServiceImpl {
            core: self.membership_core.clone(),
            join_observer,
        })
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max)
    }

    /// Stops Raft and the background tasks. The node remains a member of the cluster and can restart later.
    pub async fn shutdown(&self) {
        self.shutdown_token.cancel();
        let raft_shutdown =
            tokio::time::timeout(Duration::from_secs(5), self.membership_core.raft.shutdown());
        if !matches!(raft_shutdown.await, Ok(Ok(()))) {
            sojourn_base::warn!("the membership service did not shut down cleanly");
        }
    }
}
