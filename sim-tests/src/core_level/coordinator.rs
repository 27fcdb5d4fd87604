//! Builds a node's production coordinator, and connects it to the other replicas through the simulated
//! network.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use sojourn_node::config::ApiConfig;
use sojourn_node::coordinator::{Coordinator, CoordinatorParts, Replicas};
use sojourn_node::replication::{
    AckShortfall, Consistency, Coverage, Fetched, Lookups, Peers, ReadShortfall, Wanted, coverage, gather,
    unless_silent, wait_acks,
};
use sojourn_node::security::PeerIdentity;
use sojourn_node::session::epoch::covers;
use sojourn_node::session::{Dot, Key, Partition, ReplicaId, SessionLimits, VersionVector};
use sojourn_node::telemetry::Readiness;
use tokio_util::sync::CancellationToken;

use super::fetch::fetch_from;
use super::node::{Running, Shared};
use super::operations::SECRET;
use super::world::World;

/// The lookup rate limit. It is low enough that the unknown IDs of an overload burst exceed it.
const LOOKUPS_PER_SECOND_MAX: u32 = 20;

/// How often to check which replicas have a write, while waiting for them.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Gives a node's coordinator access to the other replicas through the simulated network.
struct Others {
    me: Weak<Mutex<World>>,
    shared: Arc<Shared>,
}

impl Others {
    /// Calls the closure with the local node's state. Returns the default value if the node is no longer
    /// running.
    fn look<T: Default>(&self, look: impl FnOnce(&Running) -> T) -> T {
        let Some(sim) = self.me.upgrade() else { return T::default() };
        let mut world = sim.lock();
        world.running(self.shared.at()).map(|run| look(run)).unwrap_or_default()
    }

    fn linked(&self) -> Vec<ReplicaId> {
        self.me.upgrade().map(|sim| sim.lock().connected(self.shared.at())).unwrap_or_default()
    }

    fn fresh(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        let (now, engine) = (self.shared.env.clock.monotonic(), &*self.shared.engine);
        self.look(|run| run.core.fresh_as_of(partition, now, engine))
    }
}

#[async_trait]
impl Peers for Others {
    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration> {
        let now = self.shared.env.clock.monotonic();
        self.look(|run| run.core.round_trips(now))
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        self.fresh(partition)
    }

    async fn fetch_states(&self, from: ReplicaId, keys: &[Key]) -> Option<Vec<Fetched>> {
        let fetched = fetch_from(&self.me, &self.shared, from, keys.to_vec(), Wanted::State).await;
        fetched.map(|(_, fetched)| fetched)
    }
}

#[async_trait]
impl Replicas for Others {
    async fn wait_acks(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        let Shared { acks, membership, .. } = &*self.shared;
        wait_acks(acks, membership, (partition, dot), level, timeout, || self.linked()).await
    }

    async fn fetch(
        &self,
        key: Key,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<Fetched>, ReadShortfall> {
        let shared = &self.shared;
        let ask = |replica| {
            let answer = fetch_from(&self.me, shared, replica, vec![key], Wanted::State);
            unless_silent(self.linked().contains(&replica), answer)
        };
        let (partition, me) = (shared.engine.partition(&key), shared.me.replica);
        gather(shared.membership.clone(), me, partition, level, timeout, ask).await
    }

    fn coverage(&self, partition: Partition, vector: &VersionVector) -> Coverage {
        self.look(|run| run.coverage(partition, vector))
    }

    async fn wait_coverage(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_wanted: &(dyn for<'a> Fn(&'a Coverage) -> bool + Sync),
        timeout: Duration,
    ) -> Coverage {
        let is_reached = async {
            while !is_wanted(&self.coverage(partition, vector)) {
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        // A timeout is not an error: the caller gets the coverage reached so far.
        let _ = tokio::time::timeout(timeout, is_reached).await;
        self.coverage(partition, vector)
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        self.fresh(partition)
    }
}

impl Running {
    /// Returns, for each region, whether this node knows that the region's replicas have all writes in
    /// `vector`.
    pub(super) fn coverage(&self, partition: Partition, vector: &VersionVector) -> Coverage {
        let shared = &self.shared;
        let is_here = covers(&shared.engine.vector(partition), vector);
        coverage(shared.me, &shared.membership(), partition, vector, &shared.acks, |replica| {
            if replica == shared.me.replica {
                is_here
            } else {
                self.core.is_known_to_hold(replica, partition, vector)
            }
        })
    }
}

impl World {
    /// Builds the coordinator for a node that is starting.
    pub(super) fn coordinator(&self, shared: &Arc<Shared>) -> Arc<Coordinator> {
        let Shared { engine, membership, env, .. } = &**shared;
        let others = Arc::new(Others { me: self.weak(), shared: shared.clone() });
        let config = ApiConfig { lookups_per_second_max: LOOKUPS_PER_SECOND_MAX, ..ApiConfig::default() };
        let lookups = Lookups::new(
            engine.clone(),
            others.clone(),
            membership.clone(),
            env.clone(),
            config.lookups_per_second_max,
        );
        let region = match &shared.identity {
            PeerIdentity::Node { region, .. } => region.clone(),
            PeerIdentity::Client { .. } => String::new(),
        };
        // This flag is always set, because `handle_request` derives readiness from the membership instead.
        let readiness = Arc::new(Readiness::default());
        readiness.set(true);
        Arc::new(Coordinator::new(CoordinatorParts {
            engine: engine.clone(),
            replicas: others,
            lookups,
            membership: membership.clone(),
            replica: shared.me.replica,
            region,
            env: env.clone(),
            config,
            limits: SessionLimits::default(),
            counters: Arc::default(),
            readiness,
            key_secret: SECRET,
            closing: CancellationToken::new(),
        }))
    }
}
