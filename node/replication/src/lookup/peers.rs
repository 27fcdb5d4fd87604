//! The interface through which lookups reach other replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use sojourn_model::session::{Key, Partition, ReplicaId};

use crate::driver::Replication;
use crate::fetch::{FetchScope, PeerRecord};

/// Gives session lookups access to other replicas: their round-trip times, their records, and how recently
/// this node was up to date with them.
#[async_trait]
pub trait RemoteSessionLookupClient: Send + Sync + 'static {
    /// Returns the expected round-trip time to each peer that is not considered down.
    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration>;

    /// Returns how recent this node's copy of the partition is, by region. Each value is the last monotonic
    /// time at which this node provably had every entry that the region's replicas had, or `None` if that
    /// time is unknown.
    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>>;

    /// Fetches whole records from one replica, with one result per key, in order. Returns `None` if the
    /// replica does not respond. `keys` must have at most `KEYS_PER_FETCH_MAX` items.
    async fn fetch_states(&self, from: ReplicaId, keys: &[Key]) -> Option<Vec<PeerRecord>>;

    /// Unstable. Waits until this node has the writes to `partition` that the reachable replicas have now. Returns `false`
    /// if it cannot determine that.
    #[doc(hidden)]
    async fn wait_for_barrier(&self, _partition: Partition) -> bool {
        false
    }
}

#[async_trait]
impl RemoteSessionLookupClient for Replication {
    async fn wait_for_barrier(&self, partition: Partition) -> bool {
        self.context.wait_for_linked_writes(partition).await;
        true
    }

    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration> {
        let now = self.context.env.clock.monotonic();
        self.context.state.lock().core.round_trip_times(now)
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        Self::fresh_as_of(self, partition)
    }

    async fn fetch_states(&self, from: ReplicaId, keys: &[Key]) -> Option<Vec<PeerRecord>> {
        let fetched = self.context.fetch_from_replica(from, keys, FetchScope::State).await;
        let fetched = fetched
            .inspect_err(|error| sojourn_base::debug!(peer = %from, %error, "lookup on a peer failed"));
        let (layout_version, mut records) = fetched.ok()?;
        // A missing record may be on new replicas that this node does not know yet. It is asked for again.
        if layout_version > self.context.membership.borrow().layout.newest_version() {
            records.iter().find(|record| record.state.is_some())?;
            records.iter_mut().for_each(|record| record.held_in_part = record.state.is_none());
        }
        Some(records)
    }
}
