//! Finishes the unstaged commits of an evicted node.
//!
//! Before a node commits several writes, it gives a copy of them to one neighbor, its *standby*. If the node is evicted,
//! the owners release its locks, and the standby finishes the commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::session::{Key, ReplicaId};
use sojourn_proto::cluster::v1::{ExcludedNode, InSyncStatus, NodeFault};
use sojourn_replication::{GRPC_MESSAGE_TARGET_BYTES, PartitionOwner};

use crate::coordinator::{Deadline, RequestPriority};
use crate::service::keys::RedisKeyService;
use crate::service::keys::moved_logins::MovedLogins;
use crate::service::keys::owner_messages::{CommitRequest, PartitionOwnerOperation, PartitionOwnerRequest};
use crate::service::keys::record::record_version;
use crate::service::keys::route::LAST_RESPONSE_WAIT;
use crate::service::keys::transaction::Transaction;
use crate::service::keys::transaction::commit::estimate_write_bytes;

/// The head start of interrupted commits. They have lost their locks, and are abandoned if a key changes.
const HANDOVER_PAUSE: Duration = Duration::from_millis(100);
/// The same after a failure, when those commits first wait for the owner's response.
const RECOVERY_PAUSE: Duration = LAST_RESPONSE_WAIT.saturating_add(HANDOVER_PAUSE);

/// A commit that another node has announced, and has not reported as finished.
struct CommitCopy {
    coordinator: ReplicaId,
    namespace: Arc<str>,
    record_keys: Vec<Key>,
    commit: CommitRequest,
    deadline: Deadline,
}

#[derive(Default)]
pub(in crate::service::keys) struct UnfinalizedCommits {
    /// The commits that this node stands by for, by transaction ID.
    copies: Mutex<BTreeMap<u64, CommitCopy>>,
    /// The monotonic time until which multi-key commands leave their keys to interrupted commits.
    recovery_ends_at: Mutex<Duration>,
}

impl UnfinalizedCommits {
    pub(in crate::service::keys) fn stand_by(
        &self,
        coordinator: ReplicaId,
        namespace: Arc<str>,
        record_keys: Vec<Key>,
        commit: CommitRequest,
        deadline: Deadline,
    ) {
        self.copies.lock().insert(
            commit.transaction_id,
            CommitCopy { coordinator, namespace, record_keys, commit, deadline },
        );
    }

    pub(in crate::service::keys) fn forget(&self, transaction_id: u64) {
        self.copies.lock().remove(&transaction_id);
    }
}

impl Transaction<'_> {
    /// Returns how long multi-key commands must still leave their keys to interrupted commits.
    pub(in crate::service::keys::transaction) fn remaining_recovery_pause(&self) -> Option<Duration> {
        if self.service.coordinator.engine.is_upgrade_finalized() {
            return None;
        }
        let now = self.service.monotonic_now();
        let handover_at = self.service.replication.partition_owners_and_leases(now).last_handover_at();
        let ends_at = handover_at
            .map_or(Duration::ZERO, |at| at + HANDOVER_PAUSE)
            .max(*self.service.unfinalized.recovery_ends_at.lock());
        (now < ends_at).then(|| ends_at - now)
    }

    /// Sends a copy of the commit to a neighbor, if there is one and the copy fits into a message.
    pub(super) async fn appoint_standby(
        &self,
        writes: &[(usize, RedisKeyWrite)],
        moved: &MovedLogins,
    ) -> Option<PartitionOwner> {
        let sizes = || writes.iter().map(|(_, write)| estimate_write_bytes(write));
        if sizes().sum::<usize>() - sizes().max()? > GRPC_MESSAGE_TARGET_BYTES {
            return None;
        }
        let neighbors = self.service.in_sync_neighbors();
        let standby = PartitionOwner::Peer(neighbors[(self.id as usize).checked_rem(neighbors.len())?]);
        let slots = || writes.iter().map(|(index, _)| &self.key_states[*index]);
        let commit = CommitRequest {
            transaction_id: self.id,
            expected_versions: slots().map(|slot| record_version(&slot.encoded_record)).collect(),
            writes: writes.iter().map(|(_, write)| write.clone()).enumerate().collect(),
            moved_logins: moved.clone(),
            is_part_of_multi_request_commit: false,
        };
        let coordinator = self.service.coordinator.router.local_replica();
        let request = PartitionOwnerRequest {
            namespace: self.namespace.clone(),
            record_keys: slots().map(|slot| slot.record_key).collect(),
            operation: PartitionOwnerOperation::StandBy { coordinator, commit },
        };
        // A neighbor that has failed must not stop the commit.
        drop(self.service.send_to_partition_owner(standby, request, self.deadline).await);
        Some(standby)
    }
}

impl RedisKeyService {
    pub(in crate::service::keys) fn remove_expired_commit_copies(&self) {
        self.unfinalized
            .copies
            .lock()
            .retain(|_, copy| !copy.deadline.remaining(&*self.coordinator.env.clock).is_zero());
    }

    pub(in crate::service::keys) fn take_over_unfinalized_commits(
        self: &Arc<Self>,
        previous: &InSyncStatus,
        current: &InSyncStatus,
    ) {
        let has_just_failed = |node: &ExcludedNode| {
            previous.member_replica_ids.contains(&node.replica_id) && node.fault() != NodeFault::Stopped
        };
        // An eviction is counted only once the new set serves.
        if current.evictions_total > previous.evictions_total || current.excluded.iter().any(has_just_failed)
        {
            *self.unfinalized.recovery_ends_at.lock() = self.monotonic_now() + RECOVERY_PAUSE;
        }
        let is_evicted = |node: ReplicaId| !current.member_replica_ids.contains(&node.0.into());
        self.remove_expired_commit_copies();
        let mut copies = self.unfinalized.copies.lock();
        let (orphans, others) =
            std::mem::take(&mut *copies).into_iter().partition(|(_, copy)| is_evicted(copy.coordinator));
        *copies = others;
        for copy in orphans.into_values() {
            let service = self.clone();
            let finish = async move {
                let run = async |deadline| {
                    let transaction =
                        Transaction::new(&service, copy.namespace, RequestPriority::Normal, deadline);
                    transaction.finish_if_partial(&copy.record_keys, &copy.commit).await;
                    Ok(())
                };
                // This fails only if this node is in trouble too. The client already has an unknown outcome.
                drop(service.coordinator.run_with_in_flight_slot(None, run).await);
            };
            self.coordinator.env.spawn.spawn("keys.standby", Box::pin(finish));
        }
    }
}
