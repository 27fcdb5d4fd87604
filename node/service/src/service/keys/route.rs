//! Routes a key operation to a node that can run it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, ready};
use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::{Key, Partition, ReplicaId};
use sojourn_replication::{PartitionOwner, RemoteSessionLookupClient};

use super::owner_messages::{
    PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, ReadRequest,
};
use super::{RedisKeyService, wire};
use crate::coordinator::{Deadline, PartitionLocation, RequestPriority};

/// The maximum delay before a key operation is retried. The retry happens earlier if the region's partition
/// owners or leases change.
const KEY_OPERATION_RETRY_DELAY_MAX: Duration = Duration::from_millis(20);

/// How long a write waits for its response after the owner has left the in-sync set. An owner that shuts down
/// sends its last responses just before it leaves, but on another stream.
pub(super) const LAST_RESPONSE_WAIT: Duration = Duration::from_millis(200);

impl RedisKeyService {
    /// Returns the replica that commits the partition's Redis writes in this region. If all of the region's
    /// replicas are down and a minority may serve, returns a replica in another region, cycling through them as
    /// `attempt` increases.
    pub(super) fn partition_owner(&self, partition: Partition, attempt: usize) -> PartitionOwner {
        let owner = self.replication.partition_owners_and_leases(self.monotonic_now()).owner(partition);
        if owner != PartitionOwner::Unowned {
            return owner;
        }
        let router = &self.coordinator.router;
        let PartitionLocation::There(mut replicas) = router.locate_partition(partition) else { return owner };
        let is_local = |replica: &ReplicaId| self.is_in_this_region(*replica);
        // A node without leases may be the one that is partitioned, while the region's replicas keep serving.
        let now = self.monotonic_now();
        let region = self.replication.partition_owners_and_leases(now);
        if replicas.iter().any(is_local)
            && (!region.has_leases(now) || region.lacks_current_replica(partition))
        {
            return owner;
        }
        drop(region);
        replicas.retain(|replica| self.replication.has_open_link(*replica));
        if replicas.is_empty() || replicas.iter().any(is_local) {
            return owner;
        }
        PartitionOwner::Peer(replicas[attempt % replicas.len()])
    }

    /// Reads a key's record from an up-to-date replica. Returns empty bytes if there is none.
    pub(super) async fn read_record(
        &self,
        namespace: &Arc<str>,
        key: Key,
        needs_cross_region_lookup: bool,
        priority: RequestPriority,
        deadline: Deadline,
    ) -> Result<Bytes, Failure> {
        if !needs_cross_region_lookup && let Some(record) = self.try_read_record_locally(key) {
            return Ok(record);
        }
        Box::pin(self.read_record_with_waits(namespace, key, needs_cross_region_lookup, priority, deadline))
            .await
    }

    /// Returns a key's record if this node has a read lease for it, and has all of it in memory.
    fn try_read_record_locally(&self, key: Key) -> Option<Bytes> {
        let partition = self.coordinator.engine.partition_for_key(&key);
        let now = self.monotonic_now();
        if !self.replication.partition_owners_and_leases(now).may_read_locally(partition, now)
            || self.replication.staged_keys().contains(&key)
        {
            return None;
        }
        let record = self.coordinator.engine.try_read_record_from_cache(key)?.unwrap_or_default();
        (!self.coordinator.is_incomplete_record(&record)).then_some(record)
    }

    async fn read_record_with_waits(
        &self,
        namespace: &Arc<str>,
        key: Key,
        needs_cross_region_lookup: bool,
        priority: RequestPriority,
        deadline: Deadline,
    ) -> Result<Bytes, Failure> {
        let partition = self.coordinator.engine.partition_for_key(&key);
        let operation = PartitionOwnerOperation::Read(ReadRequest {
            needs_cross_region_lookup,
            ..ReadRequest::without_locks(priority)
        });
        let request =
            PartitionOwnerRequest { namespace: namespace.clone(), record_keys: vec![key], operation };
        // Let the owner do the lookup, so that a write that follows this read finds the key there.
        let is_unknown =
            self.coordinator.engine.try_inspect_record(key, |record| record.is_none()) == Some(true);
        let prefers_owner = needs_cross_region_lookup
            && is_unknown
            && self.replication.partition_owners_and_leases(self.monotonic_now()).has_other_regions();
        match self.read_locally_or_at_owner(partition, &request, prefers_owner, deadline).await? {
            PartitionOwnerResponse::Records(mut records) => {
                records.pop().ok_or_else(wire::malformed_message_error)
            }
            _ => Err(wire::malformed_message_error()),
        }
    }

    /// Runs a read or scan that takes no locks. It runs on this node if this node has a read lease for the
    /// partition, and otherwise on the partition's owner. If `prefers_owner` is set, the owner is tried first
    /// even if this node has a lease.
    pub(super) async fn read_locally_or_at_owner(
        &self,
        partition: Partition,
        request: &PartitionOwnerRequest,
        prefers_owner: bool,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let mut attempt = 0;
        loop {
            let now = self.monotonic_now();
            let can_read_locally =
                self.replication.partition_owners_and_leases(now).may_read_locally(partition, now);
            let node = match self.partition_owner(partition, attempt) {
                owner @ PartitionOwner::Peer(_) if prefers_owner && attempt == 0 => owner,
                _ if can_read_locally => PartitionOwner::ThisNode,
                owner => owner,
            };
            match self.send_to_partition_owner(node, request.clone(), deadline).await? {
                PartitionOwnerResponse::NotOwner => self.wait_before_retry(deadline).await?,
                response => return Ok(response),
            }
            attempt += 1;
        }
    }

    /// Runs a Redis key operation on the node that owns the partition, which may be this node.
    pub(super) async fn send_to_partition_owner(
        &self,
        node: PartitionOwner,
        request: PartitionOwnerRequest,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let replica = match node {
            PartitionOwner::ThisNode => {
                return Box::pin(self.serve_as_partition_owner(request, deadline)).await;
            }
            PartitionOwner::Peer(replica) => replica,
            _ => return Ok(PartitionOwnerResponse::NotOwner),
        };
        let has_writes = matches!(&request.operation, PartitionOwnerOperation::Commit(commit) if !commit.writes.is_empty());
        let expected = wire::ExpectedResponseKind::for_operation(&request.operation);
        let timeout = deadline.remaining_wait_time(&*self.coordinator.env.clock);
        let was_member = self.is_in_sync(replica);
        // The owner may have been evicted while the transaction waited for another lock.
        if !was_member && self.is_in_this_region(replica) {
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        let sent =
            self.replication.send_redis_key_request(replica, wire::encode_request(request, timeout), timeout);
        let failed_over = async {
            self.wait_for_eviction(replica).await;
            tokio::time::sleep(if has_writes { LAST_RESPONSE_WAIT } else { Duration::ZERO }).await;
        };
        let error = tokio::select! {
            biased;
            sent = sent => match sent {
                Ok(response) => return wire::decode_response(response, expected),
                Err(error) if error.is_safe_to_retry() => return Ok(PartitionOwnerResponse::NotOwner),
                Err(error) => error.to_string(),
            },
            () = failed_over, if was_member => format!("replica {replica} has stopped responding"),
        };
        // Only a request without writes is safe to retry, because the owner may already have run it.
        if !has_writes {
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        Err(Failure::new(Reason::TimedOut, format!("{error}; the write may have been applied")))
    }

    /// Releases a transaction's locks at one owner, without waiting for the response.
    pub(super) fn abort_transaction(
        self: &Arc<Self>,
        owner: PartitionOwner,
        record_keys: Vec<Key>,
        transaction_id: u64,
    ) {
        let replica = match owner {
            PartitionOwner::ThisNode => return self.abort_locally(&record_keys, transaction_id),
            PartitionOwner::Peer(replica) => replica,
            _ => return,
        };
        let operation = PartitionOwnerOperation::Abort { transaction_id };
        let request = PartitionOwnerRequest { namespace: Arc::default(), record_keys, operation };
        let service = self.clone();
        let abort = async move {
            let deadline = service.default_deadline();
            // `NotOwner` means that the connection failed. An owner that is evicted drops its locks itself.
            while let Ok(PartitionOwnerResponse::NotOwner) =
                service.send_to_partition_owner(owner, request.clone(), deadline).await
            {
                if !service.is_in_sync(replica) || service.wait_before_retry(deadline).await.is_err() {
                    break;
                }
            }
        };
        self.coordinator.env.spawn.spawn("keys.abort", Box::pin(abort));
    }

    pub(super) fn is_in_this_region(&self, replica: ReplicaId) -> bool {
        let router = &self.coordinator.router;
        router.membership().nodes.get(&replica).is_some_and(|node| node.region == router.local_region())
    }

    /// Unstable. Returns whether some node of every other region responds within `timeout`. A link takes longer to notice
    /// a network partition.
    #[doc(hidden)]
    pub async fn probe_all_regions(&self, timeout: Duration) -> bool {
        let membership = self.coordinator.router.membership();
        let keys = &[self.coordinator.key_in_global_partition()];
        let mut probes = BTreeMap::<_, FuturesUnordered<_>>::new();
        for (replica, node) in &membership.nodes {
            if node.region != self.coordinator.router.local_region() {
                probes.entry(&node.region).or_default().push(RemoteSessionLookupClient::fetch_states(
                    &*self.replication,
                    *replica,
                    keys,
                ));
            }
        }
        let mut regions = Vec::new();
        for probes in probes.into_values() {
            regions.push(probes.any(|response| ready(response.is_some())));
        }
        tokio::time::timeout(timeout, join_all(regions))
            .await
            .is_ok_and(|responded| !responded.contains(&false))
    }

    /// Unstable. Returns whether this node has a link to some node of every other region.
    #[doc(hidden)]
    pub fn reaches_all_regions(&self) -> bool {
        let peers = self.replication.peer_states();
        let router = &self.coordinator.router;
        let membership = router.membership();
        let mut is_reached = BTreeMap::new();
        for peer in peers {
            if let Some(node) =
                membership.nodes.get(&peer.replica).filter(|it| it.region != router.local_region())
            {
                *is_reached.entry(&node.region).or_insert(false) |= peer.connected;
            }
        }
        is_reached.into_values().all(|is_reached| is_reached)
    }

    /// Returns the other members of the in-sync set.
    pub(super) fn in_sync_neighbors(&self) -> Vec<ReplicaId> {
        let router = &self.coordinator.router;
        let is_neighbor = |node: &ReplicaId| *node != router.local_replica() && self.is_in_sync(*node);
        router.membership().nodes.keys().copied().filter(is_neighbor).collect()
    }

    fn is_in_sync(&self, replica: ReplicaId) -> bool {
        self.replication.partition_owners_and_leases(self.monotonic_now()).is_in_sync(replica)
    }

    async fn wait_for_eviction(&self, replica: ReplicaId) {
        loop {
            let changed = self.replication.wait_for_owner_or_lease_change();
            if !self.is_in_sync(replica) {
                return;
            }
            changed.await;
        }
    }

    /// Waits before retrying an operation that has changed nothing.
    ///
    /// # Errors
    /// Fails if the deadline leaves no time to retry, or this node is no longer ready. Also fails if its storage
    /// has failed and no node in the region accepts Redis writes.
    pub(super) async fn wait_before_retry(&self, deadline: Deadline) -> Result<(), Failure> {
        if !self.replication.partition_owners_and_leases(self.monotonic_now()).has_partition_owners() {
            self.coordinator.engine.monitor().check_writable()?;
        }
        self.coordinator.check_ready()?;
        if deadline.remaining_wait_time(&*self.coordinator.env.clock).is_zero() {
            return Err(Failure::new(
                Reason::NoReplica,
                "no replica of the key is ready; nothing was changed",
            ));
        }
        // Retry whether the region has changed or the delay has elapsed.
        let _ = tokio::time::timeout(
            KEY_OPERATION_RETRY_DELAY_MAX,
            self.replication.wait_for_owner_or_lease_change(),
        )
        .await;
        Ok(())
    }
}
