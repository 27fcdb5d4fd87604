//! Creates, starts and stops the simulated hosts of a full-level run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_client::TlsConfig;
use sojourn_node::config::internal::Settings;
use sojourn_node::store::{Crash, SimDisk};
use tokio::sync::{mpsc, watch};
use turmoil::Sim;

use super::blackboard::SharedRunState;
use super::certificates::{CLIENT_NAME, ClusterCa};
use super::clients::{self, ClientContext, unauthorized};
use super::config::node_config;
use super::node::{ProcessState, SimNode};
use super::observer;
use crate::env::{DirectedLink, DiskLatencyModel, HostClock, HostFreezer, HostId, NetworkFaultLayer};
use crate::internal::plan::admission::PREVIOUS_CLUSTER;
use crate::internal::plan::{NodeId, Plan, has_admission_workload};
use crate::internal::record::{DiskLoss, NodeState, RunEvent};
use crate::internal::recorder::SharedRecorder;
use crate::interpose;
use crate::run_error::SimulationAborted;

/// The simulated time that passes in one simulation step. A message arrives in the first step after its
/// latency has elapsed.
const STEP_DURATION: Duration = Duration::from_millis(5);
/// How long the simulated process supervisor waits before it restarts a node that exited.
const SUPERVISOR_RESTART_DELAY_US: u64 = 2_000_000;
/// The maximum number of TCP segments in flight on one connection.
const IN_FLIGHT_TCP_SEGMENTS_MAX: usize = 4_096;

/// Whether a node is configured with this cluster's secret key, or with the key of a different cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClusterKeyChoice {
    /// The node uses this cluster's secret key.
    Correct,
    /// The node uses the secret key of a different cluster, so this cluster must reject it.
    FromOtherCluster,
}

/// A simulation of whole nodes and clients: the `turmoil` network simulator, its hosts and their shared
/// state.
pub(super) struct SimulatedWorld {
    pub(super) plan: Arc<Plan>,
    pub(super) recorder: SharedRecorder,
    pub(super) fault_layer: NetworkFaultLayer,
    pub(super) shared_state: Arc<SharedRunState>,
    nodes: Arc<Mutex<Vec<Arc<SimNode>>>>,
    /// The name and region index of each host, indexed by `HostId`. The hosts of the observer and the previous
    /// cluster have no region, so network partitions do not affect them.
    host_names_and_regions: Vec<(String, Option<usize>)>,
    /// The nodes that an injected fault currently controls. Other faults skip these nodes.
    pub(super) nodes_in_use_by_active_faults: BTreeSet<NodeId>,
    /// The links between hosts on which the network simulator currently drops all messages.
    partitioned_links: BTreeSet<DirectedLink>,
    /// The latency that the network simulator currently adds to each delayed link.
    link_delays_ms: BTreeMap<DirectedLink, u64>,
    new_node_sender: mpsc::UnboundedSender<Arc<SimNode>>,
    pub(super) ca: ClusterCa,
    turmoil_sim: Sim<'static>,
}

impl SimulatedWorld {
    /// Creates the simulated hosts for `plan`: one per node, one per region for its clients, and one that
    /// monitors all nodes.
    pub(super) fn new(plan: Arc<Plan>, recorder: SharedRecorder) -> Result<Self, SimulationAborted> {
        let ca = ClusterCa::new().map_err(|error| SimulationAborted(error.to_string()))?;
        let turmoil_sim = turmoil::Builder::new()
            .rng_seed(plan.seed)
            .epoch(std::time::UNIX_EPOCH + Duration::from_millis(crate::internal::record::START_UNIX_MS))
            .simulation_duration(Duration::MAX)
            .tick_duration(STEP_DURATION)
            .tcp_capacity(IN_FLIGHT_TCP_SEGMENTS_MAX)
            .build();
        let (new_node_sender, observer_receiver) = mpsc::unbounded_channel();
        let tls = [CLIENT_NAME, unauthorized::UNAUTHORIZED_CLIENT_NAME]
            .map(|name| ca.issue_client_certificate(name));
        let [client, unauthorized] = tls.map(|tls| tls.map_err(|error| SimulationAborted(error.to_string())));
        let tls = (client?, unauthorized?);
        let mut world = Self {
            fault_layer: NetworkFaultLayer::new(recorder.clone(), plan.seed ^ 0x3172_6500),
            shared_state: Arc::new(SharedRunState::new(plan.shape.session_count)),
            nodes: Arc::default(),
            host_names_and_regions: Vec::new(),
            nodes_in_use_by_active_faults: BTreeSet::new(),
            partitioned_links: BTreeSet::new(),
            link_delays_ms: BTreeMap::new(),
            plan,
            recorder,
            new_node_sender,
            ca,
            turmoil_sim,
        };
        world.add_observer_host(observer_receiver);
        let placed: Vec<_> = world.plan.shape.nodes_with_regions().collect();
        for (_, region) in placed {
            let number = world.nodes_in_region(region).len() + 1;
            let name = format!("{}-{number}", world.region_name(region));
            world.add_node(name, region, SimDisk::new(), ClusterKeyChoice::Correct)?;
        }
        let previous_cluster =
            has_admission_workload(&world.plan).then(|| world.add_previous_cluster()).transpose()?;
        for region in 0..world.plan.shape.regions.len() {
            world.add_client_host(region, &tls, previous_cluster.clone());
        }
        Ok(world)
    }

    /// Advances simulated time by `STEP_DURATION`, and cleans up after nodes whose process has exited.
    pub(super) fn step(&mut self) -> Result<(), SimulationAborted> {
        self.apply_network_partitions();
        self.apply_link_delays();
        self.turmoil_sim
            .step()
            .map_err(|error| SimulationAborted(format!("a simulated host failed: {error}")))?;
        let now_us = u64::try_from(self.turmoil_sim.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.recorder.set_now_us(now_us);
        interpose::set_simulated_time_us(now_us);
        for node in self.nodes() {
            if matches!(node.process_state(), ProcessState::StoppedGracefully | ProcessState::Failed(_))
                && self.turmoil_sim.is_host_running(node.name.as_str())
            {
                // The process has exited. The OS closes its connections and keeps the data that it wrote.
                self.kill_process(&node);
                node.set_state(if node.process_state() == ProcessState::StoppedGracefully {
                    NodeState::Down
                } else {
                    NodeState::Exited
                });
                node.exited_at_us.store(now_us, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    pub(super) fn now_us(&self) -> u64 {
        self.recorder.now_us()
    }

    pub(super) fn nodes(&self) -> Vec<Arc<SimNode>> {
        self.nodes.lock().clone()
    }

    pub(super) fn node(&self, id: NodeId) -> Option<Arc<SimNode>> {
        self.nodes.lock().get(usize::from(id.0)).cloned()
    }

    pub(super) fn nodes_in_region(&self, region: usize) -> Vec<Arc<SimNode>> {
        self.nodes().into_iter().filter(|node| node.region_index == region).collect()
    }

    pub(super) fn region_name(&self, region: usize) -> String {
        self.plan.shape.regions.get(region).map_or_else(String::new, |region| region.name.clone())
    }

    /// Returns all nodes except those that were removed from the cluster.
    pub(super) fn member_nodes(&self) -> Vec<Arc<SimNode>> {
        self.nodes().into_iter().filter(|node| node.state() != NodeState::Removed).collect()
    }

    /// Returns the ID and region index of every host that runs a node or clients.
    pub(super) fn hosts_with_regions(&self) -> Vec<(HostId, usize)> {
        let hosts = (0..).zip(&self.host_names_and_regions);
        hosts.filter_map(|(number, (_, region))| Some((HostId(number), (*region)?))).collect()
    }

    pub(super) fn all_hosts(&self) -> Vec<HostId> {
        (0..).zip(&self.host_names_and_regions).map(|(number, _)| HostId(number)).collect()
    }

    /// Adds a node and starts it immediately.
    pub(super) fn add_node(
        &mut self,
        name: String,
        region_index: usize,
        disk: SimDisk,
        key: ClusterKeyChoice,
    ) -> Result<NodeId, SimulationAborted> {
        let id = NodeId(u16::try_from(self.nodes.lock().len()).unwrap_or(u16::MAX));
        let seeds: Vec<String> = self
            .nodes()
            .iter()
            .filter(|node| node.state() != NodeState::Removed)
            .map(|node| node.name.clone())
            .collect();
        // The initial nodes use each other as seeds. Later nodes use the existing members.
        let initial_names: Vec<String> = self.initial_node_names();
        let bootstrap_node = initial_names.first().cloned().unwrap_or_default();
        let seeds = if seeds.len() < initial_names.len() && initial_names.contains(&name) {
            initial_names
        } else {
            seeds
        };
        let region_name = self.region_name(region_index);
        let mut config = node_config(&self.plan, &self.ca, (&name, &region_name), &bootstrap_node, &seeds)?;
        config.node.zone = self.plan.zone_name(id);
        super::key_files::configure_initial_keys(&mut config, &self.plan, region_index == 0);
        if key == ClusterKeyChoice::FromOtherCluster {
            config.keys.cluster_key_file = self.ca.foreign_cluster_key_file();
        }
        let node = self.add_node_host(id, name.clone(), region_index, disk, config);
        self.nodes.lock().push(node.clone());
        node.set_state(NodeState::Unready);
        self.connect_host_to_network(name, Some(region_index));
        // The send cannot fail, because the observer lives as long as the simulation.
        let _ = self.new_node_sender.send(node);
        Ok(id)
    }

    /// Starts a separate one-node cluster with the same keys. Restoring its exports is a restore into a rebuilt cluster.
    /// The clients of the first region send its requests.
    fn add_previous_cluster(&mut self) -> Result<Arc<SimNode>, SimulationAborted> {
        let name = "previous-cluster".to_owned();
        let seeds = std::slice::from_ref(&name);
        let config = node_config(&self.plan, &self.ca, (&name, &self.region_name(0)), &name, seeds)?;
        let node = self.add_node_host(PREVIOUS_CLUSTER, name.clone(), 0, SimDisk::new(), config);
        self.connect_host_to_network(name, None);
        Ok(node)
    }

    /// Creates the host that runs a node. Connect it to the network next, because that assigns its `HostId`.
    fn add_node_host(
        &mut self,
        id: NodeId,
        name: String,
        region_index: usize,
        disk: SimDisk,
        config: Settings,
    ) -> Arc<SimNode> {
        let shape = &self.plan.shape;
        let rng_seed = self.plan.seed ^ (u64::from(id.0) + 1).wrapping_mul(0xd6e8_feb8_6659_fd93);
        let offset_ms = shape.clock_offsets_ms.get(usize::from(id.0)).copied().unwrap_or(0);
        let node = Arc::new(SimNode {
            id,
            host: HostId(u16::try_from(self.host_names_and_regions.len()).unwrap_or(u16::MAX)),
            region_index,
            clock: HostClock::new(self.recorder.clone(), offset_ms),
            planned_clock_offset_ms: offset_ms,
            exited_at_us: Default::default(),
            disk: Mutex::new(disk),
            disk_latency: DiskLatencyModel::new(shape.fsync_latency, rng_seed ^ 0xd15c),
            freezer: Arc::new(HostFreezer::default()),
            disk_error_count: Arc::default(),
            config,
            minority: shape.minority,
            log_age_ms_max: shape.log_age_ms_max,
            rng_seed,
            process_start_count: Default::default(),
            ready_count: Default::default(),
            process_state: Mutex::new(ProcessState::Running),
            last_recorded_node_state: Mutex::new(NodeState::Down),
            shutdown_sender: watch::Sender::new(0),
            recorder: self.recorder.clone(),
            fault_layer: self.fault_layer.clone(),
            name: name.clone(),
        });
        let hosted_node = node.clone();
        self.turmoil_sim.host(name.as_str(), move || {
            let hosted_node = hosted_node.clone();
            async move {
                hosted_node.run().await;
                Ok(())
            }
        });
        node
    }

    /// Starts a node. Its previous process is killed first if it is still running.
    pub(super) fn start_node(&mut self, node: &SimNode) {
        self.kill_process(node);
        *node.process_state.lock() = ProcessState::Running;
        node.set_state(NodeState::Unready);
        self.turmoil_sim.bounce(node.name.as_str());
    }

    /// Restarts the nodes that exited with an error, as a process supervisor would. Skips any node that an
    /// injected fault currently controls.
    pub(super) fn restart_failed_nodes(&mut self) {
        let has_delay_elapsed = |node: &SimNode| {
            self.now_us() > node.exited_at_us.load(Ordering::Relaxed) + SUPERVISOR_RESTART_DELAY_US
        };
        let failed = |node: &Arc<SimNode>| {
            node.state() == NodeState::Exited
                && !self.nodes_in_use_by_active_faults.contains(&node.id)
                && has_delay_elapsed(node)
        };
        let failed: Vec<_> = self.nodes().into_iter().filter(failed).collect();
        failed.iter().for_each(|node| self.start_node(node));
    }

    /// Simulates a power loss. The node's peers are not notified, and unsynced data is lost.
    pub(super) fn cut_power(&mut self, node: &SimNode, crash: Crash) {
        self.crash_node_without_notifying_peers(node);
        *node.process_state.lock() = ProcessState::PoweredOff;
        node.freezer.set_frozen(false);
        node.disk.lock().crash(crash);
        node.set_state(NodeState::Down);
        self.recorder.record(RunEvent::DiskDataLost { node: node.id, loss: DiskLoss::UnsyncedWrites });
    }

    /// Stops a node's tasks and resets its connections, as the OS does when a process exits.
    ///
    /// The connections are reset first, in a fixed order, to keep runs deterministic. Otherwise, tasks could
    /// still send messages while they are dropped, and tokio's drop order depends on how many tasks the
    /// simulator has spawned before.
    fn kill_process(&mut self, node: &SimNode) {
        for host in self.all_hosts() {
            self.fault_layer.reset_connections(node.host, host);
        }
        self.crash_node_without_notifying_peers(node);
    }

    /// Stops a node's tasks without its peers noticing. To do so, briefly partitions the node from all other
    /// hosts.
    fn crash_node_without_notifying_peers(&mut self, node: &SimNode) {
        let others: Vec<String> = self
            .host_names_and_regions
            .iter()
            .filter(|(name, _)| *name != node.name)
            .map(|(name, _)| name.clone())
            .collect();
        for other in &others {
            self.turmoil_sim.partition(node.name.as_str(), other.as_str());
        }
        self.turmoil_sim.crash(node.name.as_str());
        for other in &others {
            self.turmoil_sim.repair(node.name.as_str(), other.as_str());
        }
        // The repairs above also healed the network partitions of active faults. Forget those links, so that
        // the next step partitions them again.
        self.partitioned_links.retain(|(from, to)| *from != node.host && *to != node.host);
    }

    /// Sets the latencies in the network simulator to those that the active faults require.
    fn apply_link_delays(&mut self) {
        let wanted = self.fault_layer.link_delays_ms();
        if wanted == self.link_delays_ms {
            return;
        }
        for link in self.link_delays_ms.keys().chain(wanted.keys()) {
            self.set_latency(*link, wanted.get(link).copied().unwrap_or(0));
        }
        self.link_delays_ms = wanted;
    }

    fn initial_node_names(&self) -> Vec<String> {
        let regions = self.plan.shape.regions.iter();
        regions
            .flat_map(|region| {
                (1..=region.initial_node_count).map(|number| format!("{}-{number}", region.name))
            })
            .collect()
    }

    fn add_observer_host(&mut self, nodes: mpsc::UnboundedReceiver<Arc<SimNode>>) {
        let blackboard = self.shared_state.clone();
        let nodes = Arc::new(Mutex::new(Some(nodes)));
        self.turmoil_sim.host(observer::OBSERVER_HOST, move || {
            let blackboard = blackboard.clone();
            let nodes = nodes.lock().take();
            async move {
                if let Some(nodes) = nodes {
                    observer::run_observer(blackboard, nodes).await;
                }
                Ok(())
            }
        });
        self.connect_host_to_network(observer::OBSERVER_HOST.to_owned(), None);
    }

    fn add_client_host(
        &mut self,
        region_index: usize,
        (tls, unauthorized_tls): &(TlsConfig, TlsConfig),
        previous_cluster: Option<Arc<SimNode>>,
    ) {
        let clients = ClientContext {
            plan: self.plan.clone(),
            recorder: self.recorder.clone(),
            fault_layer: self.fault_layer.clone(),
            shared_state: self.shared_state.clone(),
            tls: tls.clone(),
            unauthorized_tls: unauthorized_tls.clone(),
            region_index,
            nodes: self.nodes.clone(),
            previous_cluster,
        };
        let name = clients::client_host_name(&self.region_name(region_index));
        self.turmoil_sim.host(name.as_str(), move || {
            let clients = clients.clone();
            async move {
                clients.run_all_clients().await;
                Ok(())
            }
        });
        self.connect_host_to_network(name, Some(region_index));
    }

    /// Registers a new host with the `NetworkFaultLayer`, and sets its latency to all other hosts. The host
    /// must already have been added to the network simulator.
    fn connect_host_to_network(&mut self, name: String, region: Option<usize>) {
        let id = self.fault_layer.add_host(self.turmoil_sim.lookup(name.as_str()));
        self.host_names_and_regions.push((name, region));
        for other in (0..id.0).map(HostId) {
            self.set_latency((other, id), 0);
        }
    }

    fn set_latency(&self, (a, b): DirectedLink, extra_ms: u64) {
        let region = |host: HostId| self.host_names_and_regions.get(usize::from(host.0))?.1;
        let is_local = region(a).zip(region(b)).is_none_or(|(a, b)| a == b);
        let latency = if is_local { self.plan.shape.lan_latency } else { self.plan.shape.wan_latency };
        let (Some(a), Some(b)) = (self.host_name(a), self.host_name(b)) else { return };
        let us = |us| Duration::from_micros(us) + Duration::from_millis(extra_ms);
        self.turmoil_sim.set_link_latency(a, b, us(latency.latency_us_min));
        self.turmoil_sim.set_link_max_message_latency(
            a,
            b,
            us(latency.latency_us_max.max(latency.latency_us_min)),
        );
    }

    fn host_name(&self, host: HostId) -> Option<&str> {
        self.host_names_and_regions.get(usize::from(host.0)).map(|(name, _)| name.as_str())
    }

    /// Creates and heals network partitions in the network simulator, so that it drops messages on exactly
    /// the links that the active faults require.
    fn apply_network_partitions(&mut self) {
        let wanted = self.fault_layer.links_dropping_messages();
        if wanted == self.partitioned_links {
            return;
        }
        for (from, to) in self.partitioned_links.difference(&wanted) {
            if let (Some(from), Some(to)) = (self.host_name(*from), self.host_name(*to)) {
                self.turmoil_sim.repair_oneway(from, to);
            }
        }
        for (from, to) in wanted.difference(&self.partitioned_links) {
            if let (Some(from), Some(to)) = (self.host_name(*from), self.host_name(*to)) {
                self.turmoil_sim.partition_oneway(from, to);
            }
        }
        self.partitioned_links = wanted;
    }
}
