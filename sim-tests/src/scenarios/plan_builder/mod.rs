//! The builder API in which scenarios are written.

mod default_cluster;
mod workload;

use std::ops::Range;

use sojourn_node::env::{Rng, SeedableRng, StdRng};

use crate::internal::plan::{
    Action, CausalTokenChoice, Consistency, Durability, Fault, NetworkPartitionMode, NodeId, PLAN_VERSION,
    Plan, PlannedFault, PlannedOperation, SessionId, SessionIdChoice, SimClusterConfig,
    SimulationDetailLevel,
};

/// The default duration, in seconds, of a scenario's chaos phase, in which clients send requests and faults
/// are injected.
const CHAOS_PHASE_DURATION_S: u64 = 60;

/// Builds a scenario's simulation plan. A seeded random number generator chooses the times, nodes and regions
/// of its faults and requests.
pub(super) struct PlanBuilder {
    rng: StdRng,
    plan: Plan,
}

impl PlanBuilder {
    /// Starts a plan with the default three-region cluster, and no requests or faults.
    pub(super) fn new(name: &str, seed: u64, level: SimulationDetailLevel) -> Self {
        // Mix in the name, so that different scenarios make different random choices for the same seed.
        let mut rng = StdRng::seed_from_u64(seed ^ xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
        let shape = default_cluster::default_cluster_shape(&mut rng, level);
        let plan = Plan {
            version: PLAN_VERSION,
            seed,
            level,
            scenario: Some(name.to_owned()),
            shape,
            chaos_duration_ms: CHAOS_PHASE_DURATION_S * 1_000,
            converge_ms_max: default_cluster::CONVERGENCE_TIMEOUT_MS,
            operations: Vec::new(),
            faults: Vec::new(),
        };
        Self { rng, plan }
    }

    /// Returns the simulated cluster's topology and settings for modification.
    pub(super) fn cluster_shape_mut(&mut self) -> &mut SimClusterConfig {
        &mut self.plan.shape
    }

    /// Reduces the cluster to two regions. The first has `nodes` nodes and `replicas` replicas of each
    /// partition. The second has a single node.
    pub(super) fn use_one_large_and_one_small_region(&mut self, nodes: u16, replicas: u32) {
        let shape = self.cluster_shape_mut();
        shape.regions.truncate(2);
        shape.regions[0].initial_node_count = nodes;
        shape.regions[1].initial_node_count = 1;
        shape.replicas_per_region = replicas;
        shape.clock_offsets_ms.truncate(usize::from(nodes) + 1);
    }

    /// Makes the replication logs so small that a node cannot catch up from them after an outage, and must
    /// copy whole records from a peer instead.
    pub(super) fn use_small_replication_logs(&mut self) {
        let shape = self.cluster_shape_mut();
        shape.log_block_bytes_max = 1 << 10;
        shape.log_disk_bytes_max = 4 << 10;
    }

    /// Returns a random number in `range`, or the start of the range if it is empty.
    pub(super) fn random_in_range(&mut self, range: Range<u64>) -> u64 {
        if range.is_empty() { range.start } else { self.rng.random_range(range) }
    }

    /// Returns one of the two values at random.
    pub(super) fn pick_either_at_random<T>(&mut self, first: T, second: T) -> T {
        if self.random_in_range(0..2) == 0 { first } else { second }
    }

    /// Chooses at random whether a network partition drops or delays messages.
    pub(super) fn random_network_partition_mode(&mut self) -> NetworkPartitionMode {
        self.pick_either_at_random(NetworkPartitionMode::Drop, NetworkPartitionMode::Hold)
    }

    /// Returns the index of a random region.
    pub(super) fn random_region(&mut self) -> u16 {
        self.random_in_range(0..self.plan.shape.regions.len() as u64) as u16
    }

    /// Returns the index of a random region other than `region`.
    pub(super) fn random_other_region(&mut self, region: u16) -> u16 {
        let regions = self.plan.shape.regions.len() as u16;
        (region + 1 + self.random_in_range(0..u64::from(regions) - 1) as u16) % regions
    }

    /// Returns a random node among those that the cluster starts with.
    pub(super) fn random_node(&mut self) -> NodeId {
        NodeId(self.random_in_range(0..u64::from(self.plan.shape.initial_node_count())) as u16)
    }

    /// Iterates over the nodes that `region` starts with.
    pub(super) fn nodes_in_region(&self, region: u16) -> impl Iterator<Item = NodeId> + '_ {
        self.plan
            .shape
            .nodes_with_regions()
            .filter(move |(_, node_region)| *node_region == usize::from(region))
            .map(|(node, _)| node)
    }

    /// Returns the index of the region that contains `node`.
    pub(super) fn region_of(&self, node: NodeId) -> u16 {
        let found = self.plan.shape.nodes_with_regions().find(|(candidate, _)| *candidate == node);
        found.map_or(0, |(_, region)| region as u16)
    }

    /// Returns a random node in `region`.
    pub(super) fn random_node_in_region(&mut self, region: u16) -> NodeId {
        let nodes: Vec<NodeId> = self.nodes_in_region(region).collect();
        nodes[self.random_in_range(0..nodes.len() as u64) as usize]
    }

    /// Returns all nodes that the cluster starts with, in random order.
    pub(super) fn shuffled_nodes(&mut self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.plan.shape.nodes_with_regions().map(|(node, _)| node).collect();
        for last in (1..nodes.len()).rev() {
            let other = self.random_in_range(0..last as u64 + 1) as usize;
            nodes.swap(last, other);
        }
        nodes
    }

    /// Returns a random client in `region`.
    pub(super) fn random_client_in_region(&mut self, region: u16) -> u16 {
        let regions = self.plan.shape.regions.len() as u16;
        // Clients are assigned to regions round-robin: client `c` is in region `c % regions`.
        let clients_in_region = (self.plan.shape.client_count.saturating_sub(region + 1) / regions) + 1;
        region + regions * self.random_in_range(0..u64::from(clients_in_region)) as u16
    }

    /// Delays all messages from a random node in `from_region` to a random node in `to_region`, from
    /// `from_ms` until `until_ms`.
    pub(super) fn stall_random_link(
        &mut self,
        from_region: u16,
        to_region: u16,
        from_ms: u64,
        until_ms: u64,
    ) {
        let from = self.random_node_in_region(from_region);
        let to = self.random_node_in_region(to_region);
        self.begin_step_at_ms(from_ms).ending_at_ms(until_ms).inject_fault(Fault::Clog { from, to });
    }

    /// Starts building a fault or request that begins at a random time within the range `seconds`.
    pub(super) fn begin_step_at_random_time_s(&mut self, seconds: Range<u64>) -> ScenarioStepBuilder<'_> {
        let at_ms = self.random_in_range(seconds.start * 1_000..seconds.end * 1_000);
        self.begin_step_at_ms(at_ms)
    }

    /// Starts building a fault or request that begins `start_ms` milliseconds after the workload starts.
    pub(super) fn begin_step_at_ms(&mut self, start_ms: u64) -> ScenarioStepBuilder<'_> {
        ScenarioStepBuilder { plan_builder: self, start_ms, duration_ms: 0 }
    }

    /// Returns the finished plan, with its operations and faults sorted by time.
    pub(super) fn build(mut self) -> Plan {
        self.plan.operations.sort_by_key(|operation| operation.at_ms);
        self.plan.faults.sort_by_key(|planned| planned.start_at_ms);
        self.plan
    }
}

/// A builder for one fault or request in a scenario. Its start time is already set, and a method such as
/// `inject_fault` adds it to the plan.
pub(super) struct ScenarioStepBuilder<'a> {
    plan_builder: &'a mut PlanBuilder,
    start_ms: u64,
    duration_ms: u64,
}

impl ScenarioStepBuilder<'_> {
    /// Sets the fault's duration to a random value within the range `seconds`.
    pub(super) fn with_random_duration_s(mut self, seconds: Range<u64>) -> Self {
        self.duration_ms = self.plan_builder.random_in_range(seconds.start * 1_000..seconds.end * 1_000);
        self
    }

    /// Sets the fault's duration so that it ends at `end_ms`.
    pub(super) fn ending_at_ms(mut self, end_ms: u64) -> Self {
        self.duration_ms = end_ms.saturating_sub(self.start_ms);
        self
    }

    /// Adds a fault to the plan. The fault is shortened if necessary, so that it ends before the workload
    /// does.
    pub(super) fn inject_fault(self, fault: Fault) {
        let remaining_ms = (self.plan_builder.plan.chaos_duration_ms - 1).saturating_sub(self.start_ms);
        let lasts_ms = self.duration_ms.min(remaining_ms);
        self.plan_builder.plan.faults.push(PlannedFault { start_at_ms: self.start_ms, lasts_ms, fault });
    }

    /// Adds a `LOCAL_ONE` request that is synced to disk before it returns. It carries the client's own
    /// causal token, so it must observe everything that this client has already seen.
    pub(super) fn send_with_client_causal_token(self, client: u16, session: SessionId, action: Action) {
        self.add_operation(client, session, action, |operation| {
            operation.durability = Durability::Synced;
            operation.causal_token = CausalTokenChoice::NewestFromThisClient;
            operation.timeout_ms = 3_000;
        });
    }

    /// Adds a request with the given consistency level. It carries no causal token, so it does not wait for
    /// earlier writes.
    pub(super) fn send_with_consistency(
        self,
        client: u16,
        session: SessionId,
        action: Action,
        consistency: Consistency,
    ) {
        self.add_operation(client, session, action, |operation| operation.consistency = consistency);
    }

    /// Adds a request with consistency level `ALL`, which waits up to `timeout_ms` for every replica to
    /// respond.
    pub(super) fn send_and_await_all_replicas(
        self,
        client: u16,
        session: SessionId,
        action: Action,
        timeout_ms: u64,
    ) {
        self.add_operation(client, session, action, |operation| {
            operation.consistency = Consistency::All;
            operation.timeout_ms = timeout_ms;
        });
    }

    /// Adds a read that uses the session ID from before the latest ID rotation, instead of the newest ID.
    pub(super) fn read_with_previous_session_id(self, client: u16, session: SessionId) {
        self.add_operation(client, session, Action::Read, |operation| {
            operation.session_id_choice = SessionIdChoice::Previous
        });
    }

    /// Adds a request that sends the session's first ID, even if an ID rotation has replaced it. The request
    /// also carries the newest causal token of any client, so the node applies the earlier rotations before
    /// it responds.
    pub(super) fn send_with_original_session_id(self, client: u16, session: SessionId, action: Action) {
        self.add_operation(client, session, action, |operation| {
            (operation.causal_token, operation.session_id_choice) =
                (CausalTokenChoice::NewestFromAnyClient, SessionIdChoice::First)
        });
    }

    fn add_operation(
        self,
        client_index: u16,
        session: SessionId,
        action: Action,
        customize: impl FnOnce(&mut PlannedOperation),
    ) {
        let mut operation = PlannedOperation {
            at_ms: self.start_ms,
            client_index,
            session,
            action,
            consistency: Consistency::LocalOne,
            durability: Durability::Buffered,
            causal_token: CausalTokenChoice::None,
            session_id_choice: SessionIdChoice::Newest,
            is_sent_twice: false,
            timeout_ms: 1_000,
        };
        customize(&mut operation);
        self.plan_builder.plan.operations.push(operation);
    }
}
