//! The coordinator's interface to the other replicas of a session.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use sojourn_model::session::{Dot, Key, Partition, VersionVector};
use sojourn_replication::internal::NearestRecords;
use sojourn_replication::{
    AckShortfall, Consistency, PeerRecord, ReadQuorumNotReached, Replication, ReplicationStatusByRegion,
};

/// The replication operations that the coordinator needs. The simulator provides its own implementation.
#[async_trait]
pub trait ReplicaClient: Send + Sync + 'static {
    /// Waits until as many replicas as `level` requires have synced a write from this node to disk.
    async fn wait_acks(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall>;

    /// Fetches a record from as many replicas as `level` requires. This node counts as one of them.
    async fn fetch(
        &self,
        key: Key,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<PeerRecord>, ReadQuorumNotReached>;

    /// Unstable. Fetches records that this node does not store, each from one replica.
    #[doc(hidden)]
    async fn fetch_nearest(&self, keys: Vec<Key>, timeout: Duration) -> NearestRecords {
        let responses =
            join_all(keys.iter().map(|key| self.fetch(*key, Consistency::LocalQuorum, timeout))).await;
        let is_complete = responses.iter().all(Result::is_ok);
        let states = keys.into_iter().zip(responses).flat_map(|(key, response)| {
            response.into_iter().flatten().filter_map(move |record| Some((key, record.state?)))
        });
        NearestRecords { records: states.collect(), is_complete }
    }

    /// Returns which regions are known to have all the writes in `vector`.
    fn coverage(&self, partition: Partition, vector: &VersionVector) -> ReplicationStatusByRegion;

    /// Waits until the writes in `vector` have reached enough replicas, or until `timeout` elapses. Returns
    /// their replication progress in each region. The callback `is_wanted` receives the current progress, and
    /// returns true to stop waiting.
    async fn wait_coverage(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_wanted: &(dyn for<'a> Fn(&'a ReplicationStatusByRegion) -> bool + Sync),
        timeout: Duration,
    ) -> ReplicationStatusByRegion;

    /// Returns how fresh this node's copy of `partition` is: for each region, the time up to which all of
    /// that region's writes have arrived. Times are on this node's monotonic clock, and `None` means unknown.
    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>>;
}

#[async_trait]
impl ReplicaClient for Replication {
    async fn wait_acks(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        Self::wait_for_confirmations(self, partition, dot, level, timeout).await
    }

    async fn fetch(
        &self,
        key: Key,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<PeerRecord>, ReadQuorumNotReached> {
        Self::fetch_from_quorum(self, key, level, timeout).await
    }

    async fn fetch_nearest(&self, keys: Vec<Key>, timeout: Duration) -> NearestRecords {
        Self::fetch_from_nearest_replicas(self, keys, timeout).await
    }

    fn coverage(&self, partition: Partition, vector: &VersionVector) -> ReplicationStatusByRegion {
        Self::replication_status_by_region(self, partition, vector)
    }

    async fn wait_coverage(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_wanted: &(dyn for<'a> Fn(&'a ReplicationStatusByRegion) -> bool + Sync),
        timeout: Duration,
    ) -> ReplicationStatusByRegion {
        Self::wait_until_writes_are_replicated(self, partition, vector, is_wanted, timeout).await
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        Self::fresh_as_of(self, partition)
    }
}
