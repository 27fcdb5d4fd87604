//! A simulated node: the machine, which persists across restarts, and the process that runs on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sojourn_node::coordinator::Coordinator;
use sojourn_node::engine::Engine;
use sojourn_node::env::{Environment, StdRng};
use sojourn_node::membership::{ClusterState, LocalNode, Membership, MembershipWatch};
use sojourn_node::replication::core::Core;
use sojourn_node::replication::{Acks, LinkOrigin, ReplicationConfig};
use sojourn_node::security::PeerIdentity;
use sojourn_node::session::Origin;
use sojourn_node::store::{Crash, SimDisk};

use tokio::sync::watch;

use super::clock::NodeClock;
use super::environment::build_environment;
use super::tasks::{DiskLatency, TaskGroup};
use super::world::{World, derive_seed};
use crate::plan::NodeId;
use crate::record::{DiskLoss, NodeState, RunEvent};
use sojourn_node::env::Rng;

pub(super) const CLUSTER_ID: &str = "sim";

/// An action that a paused node runs when it resumes.
pub(super) type DeferredAction = Box<dyn FnOnce(&mut World) + Send>;

/// The state of a simulated node that persists across restarts, such as its disk and clock.
pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// The index of the node's region in the plan's list of regions.
    pub(super) region: usize,
    pub(super) region_name: String,
    pub(super) zone: String,
    pub(super) disk: SimDisk,
    /// The latest cluster state that the node has received. It stands in for the Raft data on the node's
    /// disk.
    pub(super) cluster_state: Option<Arc<ClusterState>>,
    pub(super) clock: Arc<NodeClock>,
    pub(super) disk_latency: Arc<DiskLatency>,
    /// A counter that increases whenever the node's process starts or stops. Events scheduled under an older
    /// value belong to an earlier process, and are ignored.
    pub(super) generation: u64,
    pub(super) tasks: TaskGroup,
    pub(super) is_paused: bool,
    pub(super) deferred_actions: Vec<DeferredAction>,
    pub(super) running: Option<RunningNode>,
    pub(super) state: NodeState,
    /// Whether the node is permanently gone and must never start again.
    pub(super) is_retired: bool,
    /// Whether the cluster must reject this node, because its disk was wiped or cloned.
    pub(super) must_be_rejected: bool,
}

/// The in-memory state of a running node. It is lost when the process stops.
pub(super) struct RunningNode {
    pub(super) context: Arc<NodeContext>,
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) replication_core: Core,
    pub(super) membership_sender: watch::Sender<Arc<Membership>>,
    /// Whether the node is proposing `Change::Synced`, which reports that it has received the data of its
    /// newly assigned partitions.
    pub(super) is_reporting_sync: bool,
    /// Whether the node is asking other replicas if its idle sessions have expired, so that it can drop their
    /// content.
    pub(super) is_lapsing: bool,
    pub(super) rng: StdRng,
    pub(super) links: BTreeMap<sojourn_node::session::ReplicaId, OpenLink>,
    pub(super) links_opened: u64,
    /// The peak number of bytes buffered for any one peer since the observer last sampled this node. It is
    /// updated after each local write.
    pub(super) buffered_bytes_max: u64,
    /// The peers whose current link to this node was opened by the peer. This node does not dial such a peer
    /// until that link closes.
    pub(super) accepted_peers: BTreeSet<sojourn_node::session::ReplicaId>,
    /// The peers that this node dials, each with the backoff before its next attempt, in milliseconds.
    pub(super) dial_backoff_ms: BTreeMap<sojourn_node::session::ReplicaId, u64>,
}

/// An open replication connection to a peer. It maps the link ID that the replication logic uses to this
/// node's end of the simulated connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenLink {
    pub(super) id: u64,
    pub(super) connection_id: u64,
    /// The index of this node's end of the connection: 0 if it dialed, and 1 if it accepted.
    pub(super) side: usize,
    pub(super) origin: LinkOrigin,
}

/// The identity and handles that all tasks of a running node share.
pub(super) struct NodeContext {
    pub(super) node: NodeId,
    pub(super) generation: u64,
    pub(super) origin: Origin,
    pub(super) engine: Arc<Engine>,
    pub(super) env: Environment,
    pub(super) acks: Acks,
    pub(super) membership: MembershipWatch,
    pub(super) config: Arc<ReplicationConfig>,
    pub(super) identity: PeerIdentity,
}

impl RunningNode {
    /// Returns the size of the largest per-peer buffer, in bytes.
    pub(super) fn largest_peer_buffer_bytes(&self) -> u64 {
        let engine = &self.context.engine;
        let peers = self.replication_core.peers(self.context.env.clock.monotonic(), &**engine);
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
        (self.node, self.generation)
    }
}

impl Machine {
    /// Returns the node ID and the process generation, which distinguishes the current process from the
    /// node's earlier processes.
    pub(super) fn process_id(&self) -> (NodeId, u64) {
        (self.id, self.generation)
    }

    pub(super) fn local_node(&self) -> LocalNode {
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

    pub(super) fn is_up(&self) -> bool {
        self.running.is_some() && !self.is_paused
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

impl World {
    /// Adds a stopped machine with an empty disk and a clock offset of `offset_ms`.
    pub(super) fn add_machine(&mut self, region: usize, offset_ms: i64) -> NodeId {
        let id = NodeId(u16::try_from(self.nodes.len()).unwrap_or(u16::MAX));
        let disk_latency =
            DiskLatency::new(self.plan.shape.sync_us, derive_seed(&self.plan, &format!("disk {id}")));
        let disk_latency = Arc::new(disk_latency);
        let region_name = self.plan.shape.regions.get(region).map(|region| region.name.clone());
        self.network.node_regions.push(region);
        self.nodes.push(Machine {
            id,
            name: format!("n{}", id.0),
            region,
            region_name: region_name.unwrap_or_default(),
            zone: self.plan.zone_name(id),
            disk: SimDisk::new(),
            cluster_state: None,
            clock: Arc::new(NodeClock::new(self.time, offset_ms)),
            tasks: TaskGroup::new(disk_latency.clone()),
            disk_latency,
            generation: 0,
            is_paused: false,
            deferred_actions: Vec::new(),
            running: None,
            state: NodeState::Down,
            is_retired: false,
            must_be_rejected: false,
        });
        id
    }

    /// Returns a node's in-memory state, or `None` if the process that `generation` identifies is no longer
    /// running.
    pub(super) fn running_node(&mut self, (node, generation): (NodeId, u64)) -> Option<&mut RunningNode> {
        let machine = self.machine(node).filter(|machine| machine.generation == generation)?;
        machine.running.as_mut()
    }

    /// Prepares a new process on `node`: kills the tasks of the previous process, and increments the process
    /// generation. Returns the new process's `Environment`.
    pub(super) fn start_generation(&mut self, node: NodeId) -> Option<Environment> {
        let label = format!("{node} life {}", self.machine(node)?.generation + 1);
        let seed = derive_seed(&self.plan, &label);
        let machine = self.machine(node)?;
        machine.tasks.kill();
        machine.generation += 1;
        machine.is_paused = false;
        machine.tasks = TaskGroup::new(machine.disk_latency.clone());
        Some(build_environment(machine.clock.clone(), machine.tasks.clone(), seed))
    }

    pub(super) fn set_state(&mut self, node: NodeId, state: NodeState) {
        let Some(machine) = self.machine(node) else { return };
        if machine.state != state {
            machine.state = state;
            self.record(RunEvent::NodeStateChanged { node, state });
        }
    }

    /// Stops all tasks of a machine immediately, without notifying its peers.
    fn stop_silently(&mut self, node: NodeId, state: NodeState) {
        let Some(machine) = self.machine(node) else { return };
        machine.tasks.kill();
        machine.generation += 1;
        machine.running = None;
        machine.is_paused = false;
        machine.deferred_actions.clear();
        self.set_state(node, state);
        self.network.unblocked.notify_waiters();
    }

    /// Simulates a power loss on `node`, which discards unsynced data. If `torn` is true, a random part of
    /// the unsynced data may survive.
    pub(super) fn cut_power(&mut self, node: NodeId, torn: bool) {
        let crash = if torn { Crash::Torn { seed: self.rng.random() } } else { Crash::Clean };
        let Some(machine) = self.machine(node) else { return };
        machine.disk.crash(crash);
        let was_up = machine.running.is_some();
        self.stop_silently(node, NodeState::Down);
        if was_up {
            self.record(RunEvent::DiskDataLost { node, loss: DiskLoss::Unsynced });
        }
    }

    /// Kills a machine's process. The disk keeps everything written to it, but writes still buffered in
    /// memory are lost.
    pub(super) fn kill_process(&mut self, node: NodeId) {
        let Some(machine) = self.machine(node) else { return };
        let was_up = machine.running.is_some();
        self.close_node_connections(node);
        self.stop_silently(node, NodeState::Down);
        if was_up {
            self.record(RunEvent::DiskDataLost { node, loss: DiskLoss::Unsynced });
        }
    }

    /// Closes a node's connections and stops its process, leaving the node in `state`. This simulates a
    /// process that exits by itself, for example after the cluster rejected it.
    pub(super) fn exit_process(&mut self, node: NodeId, state: NodeState) {
        self.close_node_connections(node);
        self.stop_silently(node, state);
    }

    /// Shuts a node down gracefully, and then starts it again.
    pub(super) fn restart(&mut self, node: NodeId) {
        let Some(running) = self.machine(node).and_then(|machine| machine.running.take()) else { return };
        self.close_node_connections(node);
        self.set_state(node, NodeState::Down);
        let process = running.context.process_id();
        let engine = running.context.engine.clone();
        let shutdown = async move { engine.shutdown().await };
        self.run_on_node(process, shutdown, move |world, ()| {
            world.stop_silently(node, NodeState::Down);
            world.start_node(node);
        });
    }

    pub(super) fn pause(&mut self, node: NodeId) {
        let Some(machine) = self.machine(node).filter(|machine| machine.is_up()) else { return };
        machine.is_paused = true;
        machine.tasks.pause();
        self.set_state(node, NodeState::Paused);
    }

    pub(super) fn resume(&mut self, node: NodeId) {
        let Some(machine) = self.machine(node).filter(|machine| machine.is_paused) else { return };
        machine.is_paused = false;
        machine.tasks.resume();
        let deferred = std::mem::take(&mut machine.deferred_actions);
        self.set_state(node, NodeState::Up);
        for action in deferred {
            action(self);
        }
        self.network.unblocked.notify_waiters();
    }
}
