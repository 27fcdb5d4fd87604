//! A simulated node: the machine, which persists across restarts, and the process that runs on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sojourn_node::coordinator::RequestCoordinator;
use sojourn_node::engine::Engine;
use sojourn_node::env::{Environment, Rng, StdRng};
use sojourn_node::membership::{ClusterState, LocalNode, Membership, MembershipWatch};
use sojourn_node::replication::core::ReplicationCore;
use sojourn_node::replication::{ConfirmationTracker, LinkIdentity, ReplicationConfig};
use sojourn_node::security::PeerIdentity;
use sojourn_node::session::Origin;
use sojourn_node::store::{Crash, SimDisk};

use tokio::sync::watch;

use super::clock::NodeClock;
use super::environment::build_environment;
use super::tasks::TaskGroup;
use super::{SimulatedWorld, derive_seed};
use crate::env::DiskLatencyModel;
use crate::internal::plan::NodeId;
use crate::internal::record::{DiskLoss, NodeState, RunEvent};

pub(super) const CLUSTER_ID: &str = "sim";

/// An action that a paused node runs when it resumes.
pub(super) type DeferredAction = Box<dyn FnOnce(&mut SimulatedWorld) + Send>;

/// The state of a simulated node that persists across restarts, such as its disk and clock.
pub(super) struct SimMachine {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// The index of the node's region in the plan's list of regions.
    pub(super) region_index: usize,
    pub(super) region_name: String,
    pub(super) zone: String,
    pub(super) disk: SimDisk,
    /// The latest cluster state that the node has received. It stands in for the Raft data on the node's
    /// disk.
    pub(super) cluster_state: Option<Arc<ClusterState>>,
    pub(super) clock: Arc<NodeClock>,
    pub(super) disk_latency: Arc<DiskLatencyModel>,
    /// A counter that increases whenever the node's process starts or stops. Events scheduled under an older
    /// value belong to an earlier process, and are ignored.
    pub(super) process_generation: u64,
    pub(super) tasks: TaskGroup,
    pub(super) is_paused: bool,
    pub(super) actions_awaiting_resume: Vec<DeferredAction>,
    pub(super) running_process: Option<RunningNode>,
    pub(super) state: NodeState,
    /// Whether the node is permanently gone and must never start again.
    pub(super) is_decommissioned: bool,
    /// Whether the cluster must reject this node, because its disk was wiped or cloned.
    pub(super) should_cluster_reject_node: bool,
}

/// The in-memory state of a running node. It is lost when the process stops.
pub(super) struct RunningNode {
    pub(super) context: Arc<NodeContext>,
    pub(super) coordinator: Arc<RequestCoordinator>,
    pub(super) replication_core: ReplicationCore,
    pub(super) membership_sender: watch::Sender<Arc<Membership>>,
    /// Whether the node is in the process of reporting to the cluster that it has received the data of its
    /// newly assigned partitions (`Change::Synced`).
    pub(super) is_reporting_partitions_synced: bool,
    /// Whether the node is currently expiring idle sessions. To do so, it confirms with the other replicas
    /// that each session is idle, and then drops the session's content.
    pub(super) is_expiring_idle_sessions: bool,
    pub(super) rng: StdRng,
    pub(super) links_by_peer: BTreeMap<sojourn_node::session::ReplicaId, OpenLink>,
    pub(super) opened_link_count: u64,
    /// The most replication data buffered for any one peer since this node's status was last recorded, in
    /// bytes. It is updated after each local write.
    pub(super) peak_peer_buffer_bytes: u64,
    /// The peers that opened the current replication link to this node. This node does not dial them until
    /// that link closes.
    pub(super) peers_with_inbound_link: BTreeSet<sojourn_node::session::ReplicaId>,
    /// The peers that this node dials, each with the backoff before its next attempt, in milliseconds.
    pub(super) dial_backoff_ms_by_peer: BTreeMap<sojourn_node::session::ReplicaId, u64>,
}

/// An open replication link to a peer. It maps the link's ID to this node's end of a simulated connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenLink {
    pub(super) id: u64,
    pub(super) connection_id: u64,
    /// The index of this node's end of the connection: 0 if it dialed, and 1 if it accepted.
    pub(super) local_side_index: usize,
    pub(super) identity: LinkIdentity,
}

/// The identity and handles that all tasks of a running node share.
pub(super) struct NodeContext {
    pub(super) node_id: NodeId,
    pub(super) process_generation: u64,
    pub(super) replica_identity: Origin,
    pub(super) engine: Arc<Engine>,
    pub(super) env: Environment,
    pub(super) write_confirmations: ConfirmationTracker,
    pub(super) membership: MembershipWatch,
    pub(super) replication_config: Arc<ReplicationConfig>,
    pub(super) tls_identity: PeerIdentity,
}

impl RunningNode {
    /// Returns the largest amount of replication data that this node is buffering for any one peer, in bytes.
    pub(super) fn largest_peer_buffer_bytes(&self) -> u64 {
        let engine = &self.context.engine;
        let peers = self.replication_core.peer_states(self.context.env.clock.monotonic(), &**engine);
        peers.iter().map(|peer| peer.buffered_bytes).max().unwrap_or_default()
    }
}

impl NodeContext {
    pub(super) fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }

    /// Returns the node ID and the process generation, which distinguishes this process from the node's
    /// earlier and later processes.
    pub(super) fn process_id(&self) -> (NodeId, u64) {
        (self.node_id, self.process_generation)
    }
}

impl SimMachine {
    /// Returns the node ID and the process generation, which distinguishes the current process from the
    /// node's earlier processes.
    pub(super) fn process_id(&self) -> (NodeId, u64) {
        (self.id, self.process_generation)
    }

    pub(super) fn local_node_settings(&self) -> LocalNode {
        LocalNode {
            zone: self.zone.clone(),
            cluster_id: CLUSTER_ID.into(),
            name: self.name.clone(),
            region: self.region_name.clone(),
            advertise: node_address(self.id),
            weight: 1,
            bootstrap: false,
            bootstrap_wait: None,
            seeds: Vec::new(),
            key_fingerprint: None,
            key_file: String::new(),
        }
    }

    pub(super) fn is_running_and_unpaused(&self) -> bool {
        self.running_process.is_some() && !self.is_paused
    }
}

/// Returns the network address of a node.
pub(super) fn node_address(node: NodeId) -> String {
    format!("node-{}:7000", node.0)
}

/// Parses the node ID from an address that `node_address` returned.
pub(super) fn parse_node_address(address: &str) -> Option<NodeId> {
    address.strip_prefix("node-")?.strip_suffix(":7000")?.parse().ok().map(NodeId)
}

impl SimulatedWorld {
    /// Adds a stopped machine with an empty disk and a clock offset of `offset_ms`.
    pub(super) fn add_machine(&mut self, region_index: usize, offset_ms: i64) -> NodeId {
        let id = NodeId(u16::try_from(self.machines.len()).unwrap_or(u16::MAX));
        let disk_latency = DiskLatencyModel::new(
            self.plan.shape.fsync_latency,
            derive_seed(&self.plan, &format!("disk {id}")),
        );
        let region_name =
            self.plan.shape.regions.get(region_index).map(|region_index| region_index.name.clone());
        self.network.node_regions.push(region_index);
        self.machines.push(SimMachine {
            id,
            name: format!("n{}", id.0),
            region_index,
            region_name: region_name.unwrap_or_default(),
            zone: self.plan.zone_name(id),
            disk: SimDisk::new(),
            cluster_state: None,
            clock: Arc::new(NodeClock::new(self.true_time, offset_ms)),
            tasks: TaskGroup::new(disk_latency.clone()),
            disk_latency,
            process_generation: 0,
            is_paused: false,
            actions_awaiting_resume: Vec::new(),
            running_process: None,
            state: NodeState::Down,
            is_decommissioned: false,
            should_cluster_reject_node: false,
        });
        id
    }

    /// Returns a node's in-memory state, or `None` if the process that `generation` identifies is no longer
    /// running.
    pub(super) fn running_node(&mut self, (node, generation): (NodeId, u64)) -> Option<&mut RunningNode> {
        let machine = self.machine_mut(node).filter(|machine| machine.process_generation == generation)?;
        machine.running_process.as_mut()
    }

    /// Prepares a new process on `node`: kills the tasks of the previous process, and increments the process
    /// generation. Returns the new process's `Environment`.
    pub(super) fn prepare_new_process(&mut self, node: NodeId) -> Option<Environment> {
        let label = format!("{node} life {}", self.machine_mut(node)?.process_generation + 1);
        let seed = derive_seed(&self.plan, &label);
        let machine = self.machine_mut(node)?;
        machine.tasks.kill();
        machine.process_generation += 1;
        machine.is_paused = false;
        machine.tasks = TaskGroup::new(machine.disk_latency.clone());
        Some(build_environment(machine.clock.clone(), machine.tasks.clone(), seed))
    }

    pub(super) fn set_node_state(&mut self, node: NodeId, state: NodeState) {
        let Some(machine) = self.machine_mut(node) else { return };
        if machine.state != state {
            machine.state = state;
            self.record_event(RunEvent::NodeStateChanged { node, state });
        }
    }

    /// Stops all tasks of a machine immediately, without notifying its peers.
    fn stop_node_without_notifying_peers(&mut self, node: NodeId, state: NodeState) {
        let Some(machine) = self.machine_mut(node) else { return };
        machine.tasks.kill();
        machine.process_generation += 1;
        machine.running_process = None;
        machine.is_paused = false;
        machine.actions_awaiting_resume.clear();
        self.set_node_state(node, state);
        self.network.delivery_unblocked_notify.notify_waiters();
    }

    /// Simulates a power loss on `node`, which discards unsynced data. If `torn` is true, a random part of
    /// the unsynced data may survive.
    pub(super) fn simulate_power_loss(&mut self, node: NodeId, torn: bool) {
        let crash = if torn { Crash::Torn { seed: self.rng.random() } } else { Crash::Clean };
        let Some(machine) = self.machine_mut(node) else { return };
        machine.disk.crash(crash);
        let was_up = machine.running_process.is_some();
        self.stop_node_without_notifying_peers(node, NodeState::Down);
        if was_up {
            self.record_event(RunEvent::DiskDataLost { node, loss: DiskLoss::UnsyncedWrites });
        }
    }

    /// Kills a machine's process. The disk keeps everything written to it, but writes still buffered in
    /// memory are lost.
    pub(super) fn kill_process(&mut self, node: NodeId) {
        let Some(machine) = self.machine_mut(node) else { return };
        let was_up = machine.running_process.is_some();
        self.close_node_connections(node);
        self.stop_node_without_notifying_peers(node, NodeState::Down);
        if was_up {
            self.record_event(RunEvent::DiskDataLost { node, loss: DiskLoss::UnsyncedWrites });
        }
    }

    /// Closes a node's connections and stops its process, leaving the node in `state`. This simulates a
    /// process that exits by itself, for example after the cluster rejected it.
    pub(super) fn exit_process(&mut self, node: NodeId, state: NodeState) {
        self.close_node_connections(node);
        self.stop_node_without_notifying_peers(node, state);
    }

    /// Shuts a node down gracefully, and then starts it again.
    pub(super) fn restart_node_gracefully(&mut self, node: NodeId) {
        let Some(running) = self.machine_mut(node).and_then(|machine| machine.running_process.take()) else {
            return;
        };
        self.close_node_connections(node);
        self.set_node_state(node, NodeState::Down);
        let process = running.context.process_id();
        let engine = running.context.engine.clone();
        let shutdown = async move { engine.maintenance().shutdown().await };
        self.run_on_node(process, shutdown, move |world, ()| {
            world.stop_node_without_notifying_peers(node, NodeState::Down);
            world.start_node(node);
        });
    }

    pub(super) fn pause_node(&mut self, node: NodeId) {
        let Some(machine) = self.machine_mut(node).filter(|machine| machine.is_running_and_unpaused()) else {
            return;
        };
        machine.is_paused = true;
        machine.tasks.pause();
        self.set_node_state(node, NodeState::Paused);
    }

    pub(super) fn resume_node(&mut self, node: NodeId) {
        let Some(machine) = self.machine_mut(node).filter(|machine| machine.is_paused) else { return };
        machine.is_paused = false;
        machine.tasks.resume();
        let deferred = std::mem::take(&mut machine.actions_awaiting_resume);
        self.set_node_state(node, NodeState::Up);
        for action in deferred {
            action(self);
        }
        self.network.delivery_unblocked_notify.notify_waiters();
    }
}
