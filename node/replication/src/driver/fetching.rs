//! Sends record fetch requests to other replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_model::session::{Key, Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::internal::PREVIOUS_DATA_FORMAT;

use super::{Replication, ReplicationContext};
use crate::Consistency;
use crate::fetch::{
    FetchError, FetchScope, NearestRecords, PeerRecord, ReadQuorumNotReached, Source, decode_fetch_response,
    has_former_replica, read_from_nearest, read_from_quorum, replicas_nearest_first,
};
use crate::reachability::await_replica_response;

impl Replication {
    /// Unstable. Returns how many corrupt records this node has discarded because no replica had them.
    #[doc(hidden)]
    #[must_use]
    pub fn unrecoverable_record_count(&self) -> u64 {
        self.context.unrecoverable_record_count.load(Ordering::Relaxed)
    }

    /// Fetches a record from enough replicas to satisfy the consistency `level`, counting this node as one of
    /// them.
    ///
    /// During rebalancing, a quorum needs a majority of both the old and the new replicas. The reason is that
    /// another node may already consider rebalancing complete, and acknowledge writes with the new replicas
    /// only.
    ///
    /// The caller merges the responses with its local state, and passes the result to the engine if they
    /// differ (read repair).
    ///
    /// # Errors
    /// Too few replicas responded within `timeout`.
    pub async fn fetch_from_quorum(
        &self,
        key: Key,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<PeerRecord>, ReadQuorumNotReached> {
        let shared = &self.context;
        let me = self.context.local_origin.replica;
        let partition = shared.partition_for_key(key);
        let fetch_from = |replica| shared.fetch_single_record(replica, key);
        read_from_quorum(shared.membership.clone(), me, partition, level, timeout, fetch_from).await
    }

    /// Unstable. Reads records that this node does not store, each from one replica. It prefers the in-sync replicas of
    /// this region, which have every acknowledged Redis write.
    #[doc(hidden)]
    pub async fn fetch_from_nearest_replicas(&self, keys: Vec<Key>, timeout: Duration) -> NearestRecords {
        let shared = &self.context;
        let me = shared.local_origin.replica;
        let membership = shared.membership();
        let rank_of = |replica: ReplicaId| {
            let is_silent = !shared.has_open_link(replica) || self.is_suspected_down(replica);
            u8::from(is_silent) * 2 + u8::from(!shared.state.lock().core.in_sync().is_member(replica))
        };
        let ranks: BTreeMap<_, _> =
            membership.nodes.keys().map(|replica| (*replica, rank_of(*replica))).collect();
        let sources_of = |key: Key| {
            let replicas = replicas_nearest_first(&membership, me, shared.partition_for_key(key));
            let ranked = replicas.into_iter().filter(|replica| *replica != me);
            (
                key,
                ranked.filter_map(|replica| Some(Source { rank: *ranks.get(&replica)?, replica })).collect(),
            )
        };
        let fetch = |replica, keys: Vec<Key>| async move {
            let response = async { shared.fetch_from_replica(replica, &keys, FetchScope::State).await.ok() };
            Some(await_replica_response(shared.has_open_link(replica), response).await?.1)
        };
        let hedge_delay = |replica| self.failure_suspicion_timeout(replica);
        read_from_nearest(keys.into_iter().map(sources_of).collect(), timeout, hedge_delay, fetch).await
    }

    /// Unstable. Returns whether the current replicas of `key` are the only nodes that can have writes to it.
    #[doc(hidden)]
    pub async fn has_settled_replicas(&self, key: Key) -> bool {
        let shared = &self.context;
        let me = shared.local_origin.replica;
        let partition = shared.partition_for_key(key);
        let membership = shared.membership();
        let is_replica = replicas_nearest_first(&membership, me, partition).contains(&me);
        let fetch_heads = |node, keys: Vec<Key>| async move { shared.fetch_heads(node, &keys).await };
        membership.layout.next.is_none()
            && (is_replica || !shared.local_replica.is_kept(partition))
            && !has_former_replica(&shared.membership, me, key, fetch_heads).await
    }

    /// Fetches a record from every other replica of its partition, in all regions. The result is `None` for
    /// each replica that fails or does not respond in time.
    pub async fn fetch_from_all_replicas(&self, key: Key) -> Vec<(ReplicaId, Option<PeerRecord>)> {
        let shared = &self.context;
        let me = self.context.local_origin.replica;
        let replicas = replicas_nearest_first(&shared.membership.borrow(), me, shared.partition_for_key(key));
        let fetch_one = |replica| async move {
            let response = shared.fetch_from_replica(replica, &[key], FetchScope::State).await.ok();
            (replica, response.and_then(|(_, mut fetched)| fetched.pop()))
        };
        let requests = replicas.into_iter().filter(|replica| *replica != me).map(fetch_one);
        requests.collect::<FuturesUnordered<_>>().collect().await
    }
}

/// The nodes that have reported, under one layout version, that they have no data of a partition.
#[derive(Default)]
pub(super) struct NodesWithoutPartitions {
    layout_version: u64,
    reported: BTreeSet<(ReplicaId, Partition)>,
}

impl ReplicationContext {
    /// Fetches the metadata of records of one partition. A node that is no replica and has no data of that partition is
    /// asked only once per layout, so its later failures delay nothing.
    pub(super) async fn fetch_heads(&self, from: ReplicaId, keys: &[Key]) -> Option<(u64, Vec<PeerRecord>)> {
        let partition = self.partition_for_key(*keys.first()?);
        let membership = self.membership();
        let version = membership.layout.newest_version();
        if membership.layout.replicas_for_writes(partition)?.values().flatten().any(|it| *it == from) {
            return self.fetch_from_replica(from, keys, FetchScope::Head).await.ok();
        }
        let is_reported = {
            let mut nodes = self.nodes_without_partitions.lock();
            if nodes.layout_version != version {
                *nodes = NodesWithoutPartitions { layout_version: version, reported: BTreeSet::new() };
            }
            nodes.reported.contains(&(from, partition))
        };
        // Nodes of earlier releases cannot report this.
        if is_reported || self.required_data_format.load(Ordering::Acquire) <= PREVIOUS_DATA_FORMAT {
            return Some((version, Vec::new()));
        }
        let (known_version, heads) = self.fetch_from_replica(from, keys, FetchScope::Head).await.ok()?;
        let mut nodes = self.nodes_without_partitions.lock();
        if known_version == nodes.layout_version && heads.iter().all(|head| head.held_in_part) {
            nodes.reported.insert((from, partition));
        }
        Some((known_version, heads))
    }

    /// Fetches records from one replica. Returns the version of the newest layout (assignment of partitions
    /// to nodes) that the replica knows, and one result per key, in order.
    pub(crate) async fn fetch_from_replica(
        &self,
        from: ReplicaId,
        keys: &[Key],
        scope: FetchScope,
    ) -> Result<(u64, Vec<PeerRecord>), FetchError> {
        let response = self.send_fetch_request(from, keys, scope).await?;
        decode_fetch_response(from, keys, response, |key| self.partition_for_key(key))
    }

    pub(super) async fn send_fetch_request(
        &self,
        from: ReplicaId,
        keys: &[Key],
        scope: FetchScope,
    ) -> Result<pb::FetchResponse, FetchError> {
        let node = self.find_member(from).ok_or(FetchError::Unknown(from))?;
        let request = pb::FetchRequest {
            caller: Some(self.caller_identity()),
            keys: keys.iter().map(|key| Bytes::copy_from_slice(&key.0)).collect(),
            heads: scope == FetchScope::Head,
        };
        let timeout_ms = self.config.fetch_timeout_ms;
        let mut client = self.replication_client(&node);
        let response = tokio::time::timeout(Duration::from_millis(timeout_ms), client.fetch(request));
        Ok(response.await.map_err(|_| FetchError::Slow(timeout_ms))??.into_inner())
    }
}

impl ReplicationContext {
    /// Fetches one record from `replica`. Returns the version of the newest layout (assignment of partitions
    /// to nodes) that the replica knows, and the record. Returns `None` if the fetch fails.
    pub(crate) async fn fetch_single_record(
        &self,
        replica: ReplicaId,
        key: Key,
    ) -> Option<(u64, Vec<PeerRecord>)> {
        let keys = [key];
        let fetched = async { self.fetch_from_replica(replica, &keys, FetchScope::State).await.ok() };
        await_replica_response(self.connected_peers().contains(&replica), fetched).await
    }
}
