//! Node startup: opens the disk, loads the identity, joins the cluster, and starts the engine and the links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::engine::{Engine, EngineConfig};
use sojourn_node::env::Environment;
use sojourn_node::membership::{
    ChangeOutcome, ChangeRejection, ClusterState, DataDirectoryIdentity, Membership, MembershipChange,
    MembershipStore,
};
use sojourn_node::replication::core::{ReplicationCore, Topology};
use sojourn_node::replication::{ConfirmationTracker, Replica, ReplicationConfig};
use sojourn_node::security::PeerIdentity;
use sojourn_node::session::{Origin, ReplicaId};
use sojourn_node::store::keys::{ClusterId, NodeName, StoreId, StoreKey, StoreMetadataValue};
use sojourn_node::store::{Batch, EncryptedStore, Store, Tree};

use tokio::sync::watch;

use super::node::{CLUSTER_ID, NodeContext, RunningNode, SimMachine};
use super::{SimulatedWorld, layout};
use crate::internal::plan::{NodeId, Plan, SessionId, SimClusterConfig};
use crate::internal::record::NodeState;

/// The encryption key of all simulated disks.
const DISK_KEY: [u8; 32] = [7; 32];

/// The delay before a node retries a join proposal that timed out.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The reason why a node failed to start.
enum StartFailure {
    /// The node's own startup checks failed, or the cluster rejected it.
    StartupCheckFailedOrJoinRejected,
    RemovedFromCluster,
}

impl SimulatedWorld {
    /// Starts a node asynchronously, unless it is already running or is permanently gone.
    pub(super) fn start_node(&mut self, node: NodeId) {
        let Some(machine) = self.machine_mut(node) else { return };
        if machine.running_process.is_some() || machine.is_decommissioned {
            return;
        }
        let Some(env) = self.prepare_new_process(node) else { return };
        let weak_world = self.weak_handle();
        let plan = self.plan.clone();
        let Some(machine) = self.machine_mut(node) else { return };
        let tasks = machine.tasks.clone();
        let generation = machine.process_generation;
        tasks.spawn_task(Box::pin(async move {
            if let Err(failure) = boot_node(&weak_world, &plan, (node, generation), env).await
                && let Some(sim) = weak_world.upgrade()
            {
                let state = match failure {
                    StartFailure::StartupCheckFailedOrJoinRejected => NodeState::Exited,
                    StartFailure::RemovedFromCluster => NodeState::Removed,
                };
                let mut world = sim.lock();
                if world.machine_mut(node).is_some_and(|machine| machine.process_generation == generation) {
                    world.exit_process(node, state);
                }
            }
        }));
    }

    /// Bootstraps the cluster: writes each initial node's identity to its disk, and commits the node as an
    /// active member.
    pub(super) fn bootstrap_cluster(&mut self) -> Result<(), sojourn_node::store::StoreError> {
        let nodes: Vec<NodeId> = self.machines.iter().map(|machine| machine.id).collect();
        for node in nodes {
            let Some(machine) = self.machine_mut(node) else { continue };
            let store_id = store_id_for(machine.id);
            let replica = ReplicaId(machine.id.0 + 1);
            let mut batch = Batch::default();
            put_metadata_value(&mut batch, &StoreId(store_id));
            put_metadata_value(&mut batch, &ClusterId(CLUSTER_ID.into()));
            put_metadata_value(&mut batch, &NodeName(machine.name.clone()));
            put_metadata_value(&mut batch, &replica);
            let store = machine.disk.open();
            store.apply(batch)?;
            store.sync()?;
            let candidate = build_join_candidate(machine, store_id);
            self.raft.add_initial_node(&self.plan.shape, candidate);
        }
        self.raft.finish_initial_rebalancing();
        let state = self.raft.committed_state();
        for machine in &mut self.machines {
            machine.cluster_state = Some(state.clone());
        }
        Ok(())
    }
}

fn build_join_candidate(machine: &SimMachine, store_id: [u8; 16]) -> sojourn_node::membership::JoinCandidate {
    let local = machine.local_node_settings();
    sojourn_node::membership::JoinCandidate {
        name: local.name,
        region: local.region,
        address: local.advertise,
        weight: local.weight,
        zone: local.zone,
        store_id: store_id.iter().map(|byte| format!("{byte:02x}")).collect(),
        keeps_weight: false,
    }
}

fn store_id_for(node: NodeId) -> [u8; 16] {
    let mut id = [0x5a; 16];
    id[..2].copy_from_slice(&node.0.to_be_bytes());
    id
}

fn put_metadata_value<T: StoreMetadataValue>(batch: &mut Batch, value: &T) {
    batch.put(Tree::Meta, T::KEY.encode(), value.encode());
}

/// Runs a node's startup sequence. A node without a replica ID joins the cluster first.
async fn boot_node(
    weak_world: &Weak<Mutex<SimulatedWorld>>,
    plan: &Plan,
    process: (NodeId, u64),
    env: Environment,
) -> Result<(), StartFailure> {
    let (disk, local, cluster_state) = with_world_if_process_alive(weak_world, process, |world| {
        let machine = world.machine_mut(process.0)?;
        Some((machine.disk.clone(), machine.local_node_settings(), machine.cluster_state.clone()))
    })?;
    let encrypted_store = EncryptedStore::open(Arc::new(disk.open()), &DISK_KEY, &env.rng);
    let store: Arc<dyn Store> =
        Arc::new(encrypted_store.map_err(|_| StartFailure::StartupCheckFailedOrJoinRejected)?);
    let disk = MembershipStore::new(store.clone(), env.spawn.clone());
    let mut identity = DataDirectoryIdentity::load(&disk, &local, &env.rng)
        .await
        .map_err(|_| StartFailure::StartupCheckFailedOrJoinRejected)?;
    let join = MembershipChange::Join(identity.build_join_candidate(&local));
    let (replica, state) = match (identity.replica, cluster_state) {
        (Some(replica), Some(cluster_state)) => (replica, cluster_state),
        _ => {
            let (replica, state) = join_cluster(weak_world, process, &join).await?;
            identity
                .save_replica_id(&disk, replica)
                .await
                .map_err(|_| StartFailure::StartupCheckFailedOrJoinRejected)?;
            (replica, state)
        }
    };
    if layout::is_removed(&state, replica) {
        return Err(StartFailure::RemovedFromCluster);
    }
    let engine = Engine::open(store, engine_config(&plan.shape), env.clone())
        .map_err(|_| StartFailure::StartupCheckFailedOrJoinRejected)?;
    engine.set_replica_id(replica);
    engine.maintenance().start_workers();
    if let Some(age_ms_max) = plan.shape.log_age_ms_max {
        engine
            .maintenance()
            .start_purging(age_ms_max)
            .map_err(|_| StartFailure::StartupCheckFailedOrJoinRejected)?;
    }
    let (membership_sender, membership) = watch::channel(Arc::new(Membership::from(&*state)));
    let context = Arc::new(NodeContext {
        node_id: process.0,
        process_generation: process.1,
        replica_identity: Origin { replica, incarnation: engine.origin().incarnation },
        engine,
        env,
        write_confirmations: ConfirmationTracker::default(),
        membership,
        replication_config: Arc::new(replication_config(&plan.shape)),
        tls_identity: PeerIdentity::Node { name: local.name, region: local.region },
    });
    with_world_if_process_alive(weak_world, process, |world| {
        world.finish_node_startup(context.clone(), membership_sender, &state);
        Some(())
    })?;
    announce_address(weak_world, process, &join).await
}

/// Proposes the membership change `join` repeatedly, until the cluster accepts or rejects it. Returns the
/// node's new replica ID and the cluster state.
async fn join_cluster(
    weak_world: &Weak<Mutex<SimulatedWorld>>,
    process: (NodeId, u64),
    join: &MembershipChange,
) -> Result<(ReplicaId, Arc<ClusterState>), StartFailure> {
    loop {
        let proposed = with_world_if_process_alive(weak_world, process, |world| {
            Some(world.propose_membership_change(Some(process.0), join.clone()))
        })?;
        match proposed.await {
            Ok(ChangeOutcome::Joined { replica }) => {
                let state = with_world_if_process_alive(weak_world, process, |world| {
                    Some(world.raft.committed_state())
                })?;
                return Ok((replica, state));
            }
            Ok(_) => return Err(StartFailure::StartupCheckFailedOrJoinRejected),
            Err(_) => tokio::time::sleep(JOIN_RETRY_INTERVAL).await,
        }
    }
}

/// Announces the node's address to the cluster, and retries until the proposal is committed. Fails if the
/// node was removed or is rejected.
async fn announce_address(
    weak_world: &Weak<Mutex<SimulatedWorld>>,
    process: (NodeId, u64),
    join: &MembershipChange,
) -> Result<(), StartFailure> {
    loop {
        let proposed = with_world_if_process_alive(weak_world, process, |world| {
            Some(world.propose_membership_change(Some(process.0), join.clone()))
        })?;
        match proposed.await {
            Ok(ChangeOutcome::Refused(ChangeRejection::Removed { .. })) => {
                return Err(StartFailure::RemovedFromCluster);
            }
            Ok(ChangeOutcome::Refused(_)) => return Err(StartFailure::StartupCheckFailedOrJoinRejected),
            Ok(_) => return Ok(()),
            Err(_) => tokio::time::sleep(JOIN_RETRY_INTERVAL).await,
        }
    }
}

/// Locks the simulation's `SimulatedWorld` and runs `action` on it, if the node process that `generation` identifies
/// is still alive. Fails if that process is gone, the run has ended, or `action` returns `None`.
fn with_world_if_process_alive<T>(
    weak_world: &Weak<Mutex<SimulatedWorld>>,
    (node, generation): (NodeId, u64),
    action: impl FnOnce(&mut SimulatedWorld) -> Option<T>,
) -> Result<T, StartFailure> {
    let sim = weak_world.upgrade().ok_or(StartFailure::StartupCheckFailedOrJoinRejected)?;
    let mut world = sim.lock();
    world
        .machine_mut(node)
        .filter(|machine| machine.process_generation == generation)
        .ok_or(StartFailure::StartupCheckFailedOrJoinRejected)?;
    action(&mut world).ok_or(StartFailure::StartupCheckFailedOrJoinRejected)
}

fn engine_config(shape: &SimClusterConfig) -> EngineConfig {
    EngineConfig {
        partition_count: shape.partition_count,
        cache_bytes_max: shape.cache_bytes_max,
        checkpoint_interval_ms: shape.checkpoint_interval_ms,
        sync_interval_ms: shape.sync_interval_ms,
        block_bytes_max: shape.log_block_bytes_max,
        log_disk_bytes_max: shape.log_disk_bytes_max,
        sweep_interval_ms: shape.sweep_interval_ms,
        removal_margin_ms: shape.expired_session_retention_ms,
        clock_offset_max_ms: shape.clock_offset_ms_max,
        // With the default threshold, no simulated session would be large enough to be stored with deltas.
        base_bytes_min: 128,
        delta_percent_max: 100,
        verify_excerpts: true,
        ..EngineConfig::default()
    }
}

pub(super) fn replication_config(shape: &SimClusterConfig) -> ReplicationConfig {
    let default = ReplicationConfig::default();
    let buffer_bytes_max = shape.peer_buffer_bytes_max;
    ReplicationConfig {
        buffer_bytes_max,
        backlog_bytes_max: default.backlog_bytes_max.min(buffer_bytes_max / 2),
        transfer_chunk_bytes_max: shape.transfer_chunk_bytes_max.unwrap_or(default.transfer_chunk_bytes_max),
        in_flight_bytes_max: default.in_flight_bytes_max.min(buffer_bytes_max / 2),
        batch_bytes_max: default.batch_bytes_max.min(buffer_bytes_max / 4).max(64 << 10),
        // Send half as many heartbeats, which would otherwise dominate the run. The time to detect a dead
        // link stays at the default.
        heartbeat_ms: 2 * default.heartbeat_ms,
        heartbeat_misses_max: default.heartbeat_misses_max / 2,
        release_after_ms: shape.moved_partition_retention_ms(),
        ..default
    }
}

impl SimulatedWorld {
    /// Completes a node's startup after its storage engine has opened. Creates the `RunningNode`, starts
    /// replication and the background tasks, and dials the peers.
    fn finish_node_startup(
        &mut self,
        context: Arc<NodeContext>,
        membership_sender: watch::Sender<Arc<Membership>>,
        state: &Arc<ClusterState>,
    ) {
        let process = context.process_id();
        let bounds = Replica::clock_bounds(&*context.engine);
        let topology = Topology::new(context.replica_identity, &context.membership());
        let replication_core = ReplicationCore::new(
            (*context.replication_config).clone(),
            topology,
            bounds,
            context.env.clock.now(),
        );
        Replica::set_clock(&*context.engine, replication_core.clock_verdict());
        context.engine.monitor().allow_serving_until(replication_core.may_serve_local_data_until());
        let rng = context.env.rng.fork("replication.core");
        let links_by_peer = BTreeMap::new();
        let dial_backoff_ms_by_peer = BTreeMap::new();
        let context = context.clone();
        let opened_link_count = 0;
        let is_reporting_partitions_synced = false;
        let is_expiring_idle_sessions = false;
        let peak_peer_buffer_bytes = 0;
        let coordinator = self.build_coordinator(&context);
        coordinator.spawn_tombstone_tasks();
        let running = RunningNode {
            context: context.clone(),
            coordinator,
            replication_core,
            membership_sender,
            is_reporting_partitions_synced,
            is_expiring_idle_sessions,
            rng,
            links_by_peer,
            opened_link_count,
            peak_peer_buffer_bytes,
            peers_with_inbound_link: BTreeSet::new(),
            dial_backoff_ms_by_peer,
        };
        let Some(machine) = self.machine_mut(process.0) else { return };
        machine.running_process = Some(running);
        if machine.cluster_state.as_ref().is_none_or(|known| known.epoch < state.epoch) {
            machine.cluster_state = Some(state.clone());
        }
        self.add_to_trace_hash(&("start", process, context.replica_identity));
        self.update_readiness(process.0);
        self.spawn_commit_listener(&context);
        self.spawn_record_repair_task(&context);
        self.spawn_idle_expiry_task(&context);
        self.schedule_replication_timer(process);
        self.dial_new_members(process);
        // Probe before any peer has sent data, to observe exactly what the node recovered from its own disk.
        for session in 0..self.plan.shape.session_count {
            self.record_session_state_on_node(process.0, SessionId(session));
        }
    }

    fn spawn_commit_listener(&self, context: &Arc<NodeContext>) {
        let weak_world = self.weak_handle();
        let process = context.process_id();
        let mut commits = Replica::commits(&*context.engine);
        context.env.spawn.spawn(
            "replication.push",
            Box::pin(async move {
                loop {
                    let new = commits.next().await;
                    let Some(sim) = weak_world.upgrade() else { return };
                    sim.lock().handle_local_commits(process, new);
                }
            }),
        );
    }
}
