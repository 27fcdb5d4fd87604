//! Runs key operations on a partition's owner, both for this node's clients and for other nodes.
//!
//! The rare waits are boxed, to keep the future of a plain commit small.

mod commit;
mod logins;
mod prepare;

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::RwLockReadGuard;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::{Key, Partition};
use sojourn_replication::internal::RegionAck;
use sojourn_replication::{GRPC_MESSAGE_TARGET_BYTES, PartitionOwner, PartitionOwnershipView};

pub(super) use self::prepare::PreparedCommits;
use super::locks::{KeyLockGuard, LockHolder, LockPhase};
use super::owner_messages::{
    PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, ReadRequest,
};
use super::{RedisKeyService, UnacknowledgedWrites};
use crate::coordinator::{Deadline, RequestPriority};

impl RedisKeyService {
    pub(super) async fn serve_as_partition_owner(
        &self,
        request: PartitionOwnerRequest,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let PartitionOwnerRequest { namespace, record_keys, operation } = request;
        match operation {
            PartitionOwnerOperation::Read(read) => {
                if read.needs_cross_region_lookup {
                    Box::pin(self.look_up_keys(&namespace, &record_keys, deadline)).await?;
                }
                Box::pin(self.serve_read(&record_keys, read, deadline)).await
            }
            PartitionOwnerOperation::Commit(commit) => {
                self.commit_as_owner(&namespace, &record_keys, commit, deadline).await
            }
            PartitionOwnerOperation::Prepare(commit) => {
                Box::pin(self.prepare_commit(&namespace, &record_keys, commit, deadline)).await
            }
            PartitionOwnerOperation::Finish { transaction_id } => {
                Box::pin(self.finish_commit(transaction_id, deadline)).await
            }
            PartitionOwnerOperation::StandBy { coordinator, commit } => {
                self.unfinalized.stand_by(coordinator, namespace, record_keys, commit, deadline);
                Ok(PartitionOwnerResponse::Done)
            }
            PartitionOwnerOperation::Abort { transaction_id } => {
                self.abort_locally(&record_keys, transaction_id);
                Ok(PartitionOwnerResponse::Done)
            }
            PartitionOwnerOperation::FetchScripts(hashes) => {
                Ok(PartitionOwnerResponse::Records(self.find_local_scripts(&hashes)))
            }
            PartitionOwnerOperation::PauseRefreshes => {
                Box::pin(self.pause_local_refreshes(&record_keys)).await?;
                Ok(PartitionOwnerResponse::Done)
            }
            PartitionOwnerOperation::CopyExpiries(update) => self.apply_expiry_update(&update),
            PartitionOwnerOperation::FlushScripts => {
                self.flush_local_scripts();
                Ok(PartitionOwnerResponse::Done)
            }
            PartitionOwnerOperation::Scan { partition, records_max, options } => {
                if self.wait_for_leases(&[partition], false).await.is_none() {
                    return Ok(PartitionOwnerResponse::NotOwner);
                }
                let after = record_keys.first().copied();
                let scan = self.scan_local_partition(&namespace, partition, after, records_max, options);
                Ok(PartitionOwnerResponse::ScanPage(Box::pin(scan).await?))
            }
        }
    }

    pub(super) fn abort_locally(&self, keys: &[Key], transaction_id: u64) {
        self.unfinalized.forget(transaction_id);
        self.prepared_commits.forget(transaction_id);
        self.key_locks.abort(keys, transaction_id);
    }

    fn partitions_for_keys(&self, keys: &[Key]) -> Vec<Partition> {
        let mut partitions: Vec<_> =
            keys.iter().map(|key| self.coordinator.engine.partition_for_key(key)).collect();
        partitions.dedup();
        partitions
    }

    pub(super) fn ownership_term(&self) -> u64 {
        self.replication.partition_owners_and_leases(self.monotonic_now()).ownership_term()
    }

    /// Waits until this node has a lease (time-limited permission) to read each partition locally, or to
    /// write it if `for_write` is set.
    ///
    /// Only a partition's owner waits. If this node lacks the lease for a partition that it does not own,
    /// returns `None` immediately. Otherwise, returns the view in which it has the leases.
    async fn wait_for_leases(
        &self,
        partitions: &[Partition],
        for_write: bool,
    ) -> Option<RwLockReadGuard<'_, PartitionOwnershipView>> {
        loop {
            // Subscribe before checking, so that a change between the check and the wait is not missed.
            let changed = self.replication.wait_for_owner_or_lease_change();
            {
                let now = self.monotonic_now();
                let region = self.replication.partition_owners_and_leases(now);
                let is_allowed = |partition: &Partition| match for_write {
                    true => region.may_write_locally(*partition, now),
                    false => region.may_read_locally(*partition, now),
                };
                if partitions.iter().all(is_allowed) {
                    return Some(region);
                }
                if partitions.iter().any(|partition| {
                    !is_allowed(partition) && region.owner(*partition) != PartitionOwner::ThisNode
                }) {
                    return None;
                }
            }
            // Check again within a second, because leases are renewed frequently only while they are being asked for.
            let _ = tokio::time::timeout(Duration::from_secs(1), changed).await;
        }
    }

    async fn look_up_keys(&self, namespace: &str, keys: &[Key], deadline: Deadline) -> Result<(), Failure> {
        let policy = self.coordinator.load_namespace_policy_for_redis(namespace).await?;
        let look_up_if_unknown =
            self.replication.partition_owners_and_leases(self.monotonic_now()).has_other_regions();
        let look_up =
            |key: &Key| self.coordinator.fetch_key_from_replicas(*key, &policy, look_up_if_unknown, deadline);
        try_join_all(keys.iter().map(look_up)).await.map(drop)
    }

    async fn serve_read(
        &self,
        keys: &[Key],
        ReadRequest { transaction_id, coordinator, priority, waits_for_acknowledgment, .. }: ReadRequest,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let partitions = self.partitions_for_keys(keys);
        let takes_locks = transaction_id != 0;
        let lock_guard = KeyLockGuard {
            lock_table: &self.key_locks,
            keys: if takes_locks { keys } else { &[] },
            transaction_id,
        };
        let ownership_term = self.ownership_term();
        let holder = LockHolder { transaction_id, ownership_term, phase: LockPhase::Reading { coordinator } };
        for key in lock_guard.keys {
            if !self.key_locks.acquire(*key, holder, || self.replication.renew_in_sync_set()).await {
                return Ok(PartitionOwnerResponse::NotOwner);
            }
        }
        let may_read = self.wait_for_leases(&partitions, takes_locks).await.is_some_and(|region| {
            !takes_locks
                || region.ownership_term() == ownership_term
                    && coordinator.is_none_or(|node| region.is_in_sync(node))
        });
        if !may_read {
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        let mut records = Vec::new();
        let mut bytes = 0;
        for key in keys {
            // Keep the response within the message size limit. The sender requests the remaining keys
            // separately.
            if bytes >= GRPC_MESSAGE_TARGET_BYTES {
                break;
            }
            self.replication.staged_keys().wait_until_unblocked(key).await;
            let record = match self.coordinator.load_key_record(*key, deadline).await {
                // A logout deletes a corrupt record like one that has not been replicated here.
                Err(failure)
                    if failure.reason() == Reason::SessionIncomplete
                        && priority == RequestPriority::Logout =>
                {
                    Bytes::new()
                }
                record => record?,
            };
            bytes += record.len();
            records.push(record);
        }
        if waits_for_acknowledgment && !self.wait_for_earlier_writes(&keys[..records.len()], deadline).await {
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        // Keep the locks. The transaction's commit or abort releases them.
        std::mem::forget(lock_guard);
        Ok(PartitionOwnerResponse::Records(records))
    }

    /// Waits until the region has this node's writes to `keys`. Returns `false` if a failover may lose one of them.
    async fn wait_for_earlier_writes(&self, keys: &[Key], deadline: Deadline) -> bool {
        let mut earlier = UnacknowledgedWrites::default();
        earlier.begin_write(&self.replication.partition_owners_and_leases(self.monotonic_now()));
        let engine = &self.coordinator.engine;
        for keys in keys.chunk_by(|one, next| engine.partition_for_key(one) == engine.partition_for_key(next))
        {
            self.make_reply_wait_for_last_write(keys[0], &mut earlier);
        }
        let (writes, failover_status) = earlier.take_writes();
        let timeout = deadline.remaining_wait_time(&*self.coordinator.env.clock);
        let ack = self.replication.wait_for_region(writes, failover_status, timeout).await;
        matches!(ack, RegionAck::Replicated | RegionAck::OnlyLocal)
    }
}
