//! How the coordinator reaches the other replicas of a session.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use sojourn_model::session::{Dot, Key, Partition, VersionVector};
use sojourn_replication::{AckShortfall, Consistency, Coverage, Fetched, ReadShortfall, Replication};

/// The other replicas.
#[async_trait]
pub trait Replicas: Send + Sync + 'static {
    /// Waits until as many replicas have a write of this node on their disks as a level asks for.
    async fn wait_acks(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall>;

    /// A record as other replicas hold it: as many answers as a level asks for, this node counted as one.
    async fn fetch(
        &self,
        key: Key,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<Fetched>, ReadShortfall>;

    /// Which regions are known to hold all that a vector names.
    fn coverage(&self, partition: Partition, vector: &VersionVector) -> Coverage;

    /// The same, once it is as wanted or `timeout` has passed.
    async fn wait_coverage(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_wanted: &(dyn for<'a> Fn(&'a Coverage) -> bool + Sync),
        timeout: Duration,
    ) -> Coverage;

    /// By region, as of when this node knows all that the replicas of a partition held, by its monotonic
    /// clock; none: nothing is known.
    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>>;
}

#[async_trait]
impl Replicas for Replication {
    async fn wait_acks(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        Self::wait_acks(self, partition, dot, level, timeout).await
    }

    async fn fetch(
        &self,
        key: Key,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<Fetched>, ReadShortfall> {
        Self::fetch(self, key, level, timeout).await
    }

    fn coverage(&self, partition: Partition, vector: &VersionVector) -> Coverage {
        Self::coverage(self, partition, vector)
    }

    async fn wait_coverage(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_wanted: &(dyn for<'a> Fn(&'a Coverage) -> bool + Sync),
        timeout: Duration,
    ) -> Coverage {
        Self::wait_coverage(self, partition, vector, is_wanted, timeout).await
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        Self::fresh_as_of(self, partition)
    }
}
