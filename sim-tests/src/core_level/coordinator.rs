//! Builds a node's `Coordinator`, the production code that handles requests, and connects it to the other
//! replicas through the simulated network.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use sojourn_node::config::ApiConfig;
use sojourn_node::coordinator::{CoordinatorDependencies, ReplicaClient, RequestCoordinator};
use sojourn_node::replication::{
    AckShortfall, Consistency, FetchScope, PeerRecord, ReadQuorumNotReached, RemoteSessionLookupClient,
    RemoteSessionLookupService, ReplicationStatusByRegion, await_replica_response,
    compute_replication_status_by_region, read_from_quorum, wait_for_replicas_to_confirm_write,
};
use sojourn_node::security::PeerIdentity;
use sojourn_node::session::epoch::includes_all_writes;
use sojourn_node::session::{Dot, Key, Partition, ReplicaId, SessionLimits, VersionVector};
use sojourn_node::telemetry::Readiness;
use tokio_util::sync::CancellationToken;

use super::SimulatedWorld;
use super::node::{NodeContext, RunningNode};
use super::operations::SESSION_ID_HASH_KEY;
use super::rpc::fetch_records_from_replica;

/// The rate limit for lookups, in which a node asks other replicas about a session ID that it does not know.
/// The limit is low so that an overload fault exceeds it.
const UNKNOWN_ID_LOOKUPS_PER_SECOND_MAX: u32 = 20;

/// The interval between checks while a request waits for other replicas to receive a write.
const REPLICATION_PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Lets a node's `Coordinator` reach the other replicas through the simulated network.
struct SimReplicaAccess {
    world: Weak<Mutex<SimulatedWorld>>,
    node_context: Arc<NodeContext>,
}

impl SimReplicaAccess {
    /// Calls the closure with the local node's state. Returns the default value if the node is no longer
    /// running.
    fn with_local_node<T: Default>(&self, inspect: impl FnOnce(&RunningNode) -> T) -> T {
        let Some(sim) = self.world.upgrade() else { return T::default() };
        let mut world = sim.lock();
        world.running_node(self.node_context.process_id()).map(|running| inspect(running)).unwrap_or_default()
    }

    fn connected_peers(&self) -> Vec<ReplicaId> {
        self.world
            .upgrade()
            .map(|sim| sim.lock().connected_peers(self.node_context.process_id()))
            .unwrap_or_default()
    }

    fn caught_up_time_by_region(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        let now = self.node_context.env.clock.monotonic();
        let engine = &*self.node_context.engine;
        self.with_local_node(|running| running.replication_core.fresh_as_of(partition, now, engine))
    }
}

#[async_trait]
impl RemoteSessionLookupClient for SimReplicaAccess {
    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration> {
        let now = self.node_context.env.clock.monotonic();
        self.with_local_node(|running| running.replication_core.round_trip_times(now))
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        self.caught_up_time_by_region(partition)
    }

    async fn fetch_states(&self, from: ReplicaId, keys: &[Key]) -> Option<Vec<PeerRecord>> {
        let fetched = fetch_records_from_replica(
            &self.world,
            &self.node_context,
            from,
            keys.to_vec(),
            FetchScope::State,
        )
        .await;
        fetched.map(|(_, fetched)| fetched)
    }
}

#[async_trait]
impl ReplicaClient for SimReplicaAccess {
    async fn wait_acks(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        let NodeContext { write_confirmations, membership, .. } = &*self.node_context;
        wait_for_replicas_to_confirm_write(
            write_confirmations,
            membership,
            (partition, dot),
            level,
            timeout,
            || self.connected_peers(),
        )
        .await
    }

    async fn fetch(
        &self,
        key: Key,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<PeerRecord>, ReadQuorumNotReached> {
        let context = &self.node_context;
        let fetch_from_replica = |replica| {
            let response =
                fetch_records_from_replica(&self.world, context, replica, vec![key], FetchScope::State);
            await_replica_response(self.connected_peers().contains(&replica), response)
        };
        let partition = context.engine.partition_for_key(&key);
        let me = context.replica_identity.replica;
        read_from_quorum(context.membership.clone(), me, partition, level, timeout, fetch_from_replica).await
    }

    fn coverage(&self, partition: Partition, vector: &VersionVector) -> ReplicationStatusByRegion {
        self.with_local_node(|running| running.replication_status_by_region(partition, vector))
    }

    async fn wait_coverage(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_wanted: &(dyn for<'a> Fn(&'a ReplicationStatusByRegion) -> bool + Sync),
        timeout: Duration,
    ) -> ReplicationStatusByRegion {
        let poll_until_reached = async {
            while !is_wanted(&self.coverage(partition, vector)) {
                tokio::time::sleep(REPLICATION_PROGRESS_POLL_INTERVAL).await;
            }
        };
        // A timeout is not an error: the caller gets the coverage reached so far.
        let _ = tokio::time::timeout(timeout, poll_until_reached).await;
        self.coverage(partition, vector)
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        self.caught_up_time_by_region(partition)
    }
}

impl RunningNode {
    /// Returns, for each region, whether its replicas of `partition` are known to have all writes in the
    /// version vector `vector`.
    pub(super) fn replication_status_by_region(
        &self,
        partition: Partition,
        vector: &VersionVector,
    ) -> ReplicationStatusByRegion {
        let context = &self.context;
        let is_covered_locally =
            includes_all_writes(&context.engine.version_vector_for_peers(partition), vector);
        compute_replication_status_by_region(
            context.replica_identity,
            &context.membership(),
            partition,
            vector,
            &context.write_confirmations,
            |replica| {
                if replica == context.replica_identity.replica {
                    is_covered_locally
                } else {
                    self.replication_core.is_peer_known_to_have_entries(replica, partition, vector)
                }
            },
        )
    }
}

impl SimulatedWorld {
    /// Builds the `Coordinator`, which handles client requests, for a node that is starting.
    pub(super) fn build_coordinator(&self, context: &Arc<NodeContext>) -> Arc<RequestCoordinator> {
        let NodeContext { engine, membership, env, .. } = &**context;
        let sim_replicas =
            Arc::new(SimReplicaAccess { world: self.weak_handle(), node_context: context.clone() });
        let config =
            ApiConfig { lookups_per_second_max: UNKNOWN_ID_LOOKUPS_PER_SECOND_MAX, ..ApiConfig::default() };
        let lookups = RemoteSessionLookupService::new(
            engine.clone(),
            sim_replicas.clone(),
            membership.clone(),
            env.clone(),
            config.lookups_per_second_max,
        );
        let region = match &context.tls_identity {
            PeerIdentity::Node { region, .. } => region.clone(),
            PeerIdentity::Client { .. } => String::new(),
        };
        // This flag is always set, because `handle_request` derives readiness from the membership instead.
        let readiness = Arc::new(Readiness::default());
        readiness.set(true);
        Arc::new(RequestCoordinator::new(CoordinatorDependencies {
            engine: engine.clone(),
            replicas: sim_replicas,
            lookups,
            membership: membership.clone(),
            replica: context.replica_identity.replica,
            region,
            env: env.clone(),
            config,
            limits: SessionLimits::default(),
            counters: Arc::default(),
            readiness,
            key_secret: SESSION_ID_HASH_KEY,
            closing: CancellationToken::new(),
        }))
    }
}
