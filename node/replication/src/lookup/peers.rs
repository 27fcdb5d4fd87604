//! How look-ups reach other replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use sojourn_model::session::{Key, Partition, ReplicaId};

use crate::driver::Replication;
use crate::fetch::{Fetched, Wanted};

/// The other replicas.
#[async_trait]
pub trait Peers: Send + Sync + 'static {
    /// Those that are not known to be gone, with the expected round trip.
    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration>;

    /// By region, as of when this node knows all that the replicas of a partition held, by its monotonic
    /// clock; none: nothing is known.
    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>>;

    /// The full states of records that one of them holds, an answer for each key in order; none if it
    /// does not answer. Never more than a request may name.
    async fn fetch_states(&self, from: ReplicaId, keys: &[Key]) -> Option<Vec<Fetched>>;
}

#[async_trait]
impl Peers for Replication {
    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration> {
        let now = self.shared.env.clock.monotonic();
        self.shared.state.lock().core.round_trips(now)
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        Self::fresh_as_of(self, partition)
    }

    async fn fetch_states(&self, from: ReplicaId, keys: &[Key]) -> Option<Vec<Fetched>> {
        let fetched = self.shared.fetch_from(from, keys, Wanted::State).await;
        let fetched = fetched
            .inspect_err(|error| sojourn_base::debug!(peer = %from, %error, "lookup on a peer failed"));
        fetched.ok().map(|(_, fetched)| fetched)
    }
}
