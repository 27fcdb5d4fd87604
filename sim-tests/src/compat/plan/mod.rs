//! The plan of a simulated run: its cluster, operations and faults.

pub mod redis;

pub use crate::compat::FAULTS_UNSUPPORTED_IN_FULL_STACK;
use crate::compat::convert::{Released, narrow_whole, released, serde_through_successor};
pub use crate::compat::coverage::{is_fault_supported, supported_fault_classes};
use crate::internal::plan as current;
pub use crate::internal::plan::{
    CausalTokenChoice, Consistency, Durability, INITIAL_ATTRIBUTE, LatencyRange, LoginRpc, MinorityPolicy,
    NetworkPartitionMode, NodeId, OidcClaim, PLAN_VERSION, PlannedPolicy, Privileges, SessionId,
    SessionIdChoice, SimRegionConfig, SimulationDetailLevel, operation_index_from_value,
    value_written_by_operation,
};

released! {
    /// The cluster, workload and faults of one simulated run.
    #[derive(Clone, Debug, PartialEq)]
    struct Plan {
        version: u32, seed: u64, level: SimulationDetailLevel, scenario: Option<String>,
        shape: SimClusterConfig, chaos_duration_ms: u64, converge_ms_max: u64,
        operations: Vec<PlannedOperation>, faults: Vec<PlannedFault>,
    }
}

released! {
    /// The initial topology and settings of a simulated cluster.
    #[derive(Clone, Debug, PartialEq)]
    struct SimClusterConfig {
        regions: Vec<SimRegionConfig>, replicas_per_region: u32, partition_count: u32,
        lan_latency: LatencyRange, wan_latency: LatencyRange, session_count: u32, client_count: u16,
        idle_timeout_ms: u64, absolute_timeout_ms: u64, clock_offsets_ms: Vec<i64>, clock_offset_ms_max: u64,
        sync_interval_ms: u64, checkpoint_interval_ms: u64, sweep_interval_ms: u64,
        expired_session_retention_ms: u64, log_disk_bytes_max: u64, log_age_ms_max: Option<u64>,
        log_block_bytes_max: usize, cache_bytes_max: usize, peer_buffer_bytes_max: usize,
        fsync_latency: LatencyRange, raft_entries_between_snapshots: Option<u64>,
        transfer_chunk_bytes_max: Option<usize>, sessions_per_principal_max: Option<u64>,
        first_node_bootstraps_alone: bool, redis_web_users_per_region: u16, minority: MinorityPolicy,
        steady_load_interval_ms: Option<u64>,
    }
}

released! {
    /// A request that the plan schedules for one client.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    struct PlannedOperation {
        at_ms: u64, client_index: u16, session: SessionId, action: Action, consistency: Consistency,
        durability: Durability, causal_token: CausalTokenChoice, session_id_choice: SessionIdChoice,
        is_sent_twice: bool, timeout_ms: u64,
    }
}

released! {
    /// The action that an operation performs on a session.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum Action {
        Create, SetAttribute { attribute_index: u8 }, RemoveAttribute { attribute_index: u8 },
        AddToCounter { amount: i32 }, AddSetMember { member: u8 }, RemoveSetMember { member: u8 },
        Login { principal: u8 }, LogOutEverywhere { principal: u8 }, LogOutNamespace, Touch,
        RotateId { grace_ms: u32 }, Revoke, Read,
        Authenticate { claim: Option<OidcClaim>, privileges: Privileges, rpc: LoginRpc },
        SetClaim(a: OidcClaim), RemoveClaim(a: OidcClaim), SetMany(a: u8), RemoveMany(a: u8),
        LogOutOthers { principal: u8 }, EndSession { principal: u8 }, OidcLogout(a: OidcClaim),
        SetPolicy(a: PlannedPolicy), ListSessions { principal: u8 }, BatchRead, Mint, Refresh, Introspect,
        Query(a: Query),
    }
}

released! {
    /// An RPC that neither changes nor returns a session.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum Query {
        SessionReceipt, LogoutReceipt, ErasureReceipt, GetPolicy, ListPolicies, GetKeys,
    }
}

released! {
    /// A fault together with its start time and duration.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct PlannedFault {
        start_at_ms: u64, lasts_ms: u64, fault: Fault,
    }
}

released! {
    /// A fault and its parameters.
    #[derive(Clone, Debug, PartialEq, Eq)]
    enum Fault {
        RegionCut { cut: NetworkPartitionMode, region: u16 },
        Partition { cut: NetworkPartitionMode, left: Vec<NodeId> }, OneWay { from: NodeId, to: NodeId },
        Bridge { left: Vec<NodeId>, node: NodeId }, Clog { from: NodeId, to: NodeId }, Loss { permille: u16 },
        Duplicate { permille: u16 }, Reorder { permille: u16 }, Delay { extra_ms: u64 },
        Reset { a: NodeId, b: NodeId }, PowerLoss { node: NodeId, torn: bool }, RegionPowerLoss { region: u16 },
        Pause { node: NodeId }, LongOutage { node: NodeId }, RegionLost { region: u16 },
        ClockDrift { node: NodeId, ppm: i32 }, ClockStep { by_ms: i64, node: NodeId },
        BootClockBack { by_ms: u64, node: NodeId }, FailedSync { node: NodeId }, DiskFull { node: NodeId },
        DiskError { node: NodeId }, SlowDisk { by_ms: u64, node: NodeId }, BitFlip { node: NodeId },
        AddNode { region: u16 }, RemoveNode { node: NodeId }, DrainNode { node: NodeId },
        RetireNode { node: NodeId }, ReplaceNode { node: NodeId }, RemovedNodeReturns { node: NodeId },
        WipedNode { node: NodeId }, ClonedDisk { node: NodeId }, BackupRestored { node: NodeId },
        Poison { node: NodeId }, RollingRestart, Overload { region: u16 }, WrongKey { region: u16 },
        NodesMoved { nodes: Vec<NodeId> }, ZoneLoss { node: NodeId }, OldSnapshot { node: NodeId },
        Restore { region: u16 }, SlowLink { by_ms: u64, node: NodeId }, BlockedPort { node: NodeId },
        LongAbsence { node: NodeId },
    }
}

released! {
    /// The kind of a fault, without its parameters.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    enum FaultClass {
        RegionCut, Partition, OneWay, Bridge, Clog, Loss, Duplicate, Reorder, Delay, Reset, PowerLoss,
        RegionPowerLoss, Pause, LongOutage, RegionLost, ClockDrift, ClockStep, BootClockBack, FailedSync,
        DiskFull, DiskError, SlowDisk, BitFlip, AddNode, RemoveNode, DrainNode, RetireNode, ReplaceNode,
        RemovedNodeReturns, WipedNode, ClonedDisk, BackupRestored, Poison, RollingRestart, Overload, WrongKey,
        NodesMoved, ZoneLoss, OldSnapshot, Restore, SlowLink, BlockedPort, LongAbsence,
    }
}

serde_through_successor!(Plan SimClusterConfig PlannedOperation Action Query PlannedFault Fault FaultClass);

/// Generates the random plan of a seed, without the faults and operations that these types lack.
pub fn generate_simulation_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    narrow_whole(&current::generate_simulation_plan(seed, level))
}

/// Generates the tasks of a plan's Redis clients.
pub fn generate_redis_tasks(plan: &Plan) -> Vec<redis::ScheduledRedisTask> {
    narrow_whole(&current::generate_redis_tasks(&plan.widen()))
}

/// Returns whether a plan has Redis clients.
pub fn has_redis_workload(plan: &Plan) -> bool {
    current::has_redis_workload(&plan.widen())
}

impl Plan {
    /// Returns a node's availability zone, or an empty string if it has none.
    pub fn zone_name(&self, node: NodeId) -> String {
        self.widen().zone_name(node)
    }

    /// Returns the class of each planned fault.
    pub fn fault_classes(&self) -> impl Iterator<Item = FaultClass> {
        self.faults.iter().map(|planned| planned.fault.class())
    }
}

impl SimClusterConfig {
    /// Returns the number of nodes at the start.
    pub fn initial_node_count(&self) -> u16 {
        self.widen().initial_node_count()
    }

    /// Returns how long a node keeps a partition that has moved away.
    pub fn moved_partition_retention_ms(&self) -> u64 {
        self.widen().moved_partition_retention_ms()
    }

    /// Returns the nodes in the availability zone of `node`.
    pub fn nodes_in_same_zone(&self, node: NodeId) -> Vec<NodeId> {
        self.widen().nodes_in_same_zone(node)
    }

    /// Returns each initial node with the index of its region.
    pub fn nodes_with_regions(&self) -> impl Iterator<Item = (NodeId, usize)> {
        self.widen().nodes_with_regions().collect::<Vec<_>>().into_iter()
    }

    /// Returns the indexes of an initial node's region and zone.
    pub fn region_and_zone_of_node(&self, node: NodeId) -> Option<(usize, usize)> {
        self.widen().region_and_zone_of_node(node)
    }

    /// Returns the index of a client's region.
    pub fn region_of_client(&self, client: u16) -> usize {
        self.widen().region_of_client(client)
    }
}

impl Action {
    /// Returns whether the action changes data.
    pub fn is_write(self) -> bool {
        self.widen().is_write()
    }

    /// Returns whether the request contains the ID of an existing session.
    pub fn sends_existing_session_id(self) -> bool {
        self.widen().sends_existing_session_id()
    }

    /// Returns whether the action concerns one session.
    pub fn targets_session(self) -> bool {
        self.widen().targets_session()
    }
}

impl Fault {
    /// Returns the class of this fault.
    pub fn class(&self) -> FaultClass {
        narrow_whole(&self.widen().class())
    }

    /// Returns the single node that the fault targets, if there is one.
    pub fn target_node(&self) -> Option<NodeId> {
        self.widen().target_node()
    }

    /// Returns a mutable reference to the node of [`Self::target_node`].
    pub fn target_node_mut(&mut self) -> Option<&mut NodeId> {
        match self {
            Self::PowerLoss { node, .. }
            | Self::Pause { node }
            | Self::LongOutage { node }
            | Self::LongAbsence { node }
            | Self::ClockDrift { node, .. }
            | Self::ClockStep { node, .. }
            | Self::BootClockBack { node, .. }
            | Self::FailedSync { node }
            | Self::DiskFull { node }
            | Self::DiskError { node }
            | Self::SlowDisk { node, .. }
            | Self::BitFlip { node }
            | Self::RemoveNode { node }
            | Self::DrainNode { node }
            | Self::RetireNode { node }
            | Self::ReplaceNode { node }
            | Self::RemovedNodeReturns { node }
            | Self::WipedNode { node }
            | Self::ClonedDisk { node }
            | Self::BackupRestored { node }
            | Self::ZoneLoss { node }
            | Self::OldSnapshot { node }
            | Self::SlowLink { node, .. }
            | Self::BlockedPort { node }
            | Self::Poison { node } => Some(node),
            _ => None,
        }
    }
}

impl FaultClass {
    /// All variants, in declaration order.
    #[rustfmt::skip]
    pub const ALL: &[Self] = &[
        Self::RegionCut, Self::Partition, Self::OneWay, Self::Bridge, Self::Clog, Self::Loss, Self::Duplicate,
        Self::Reorder, Self::Delay, Self::Reset, Self::PowerLoss, Self::RegionPowerLoss, Self::Pause,
        Self::LongOutage, Self::RegionLost, Self::ClockDrift, Self::ClockStep, Self::BootClockBack,
        Self::FailedSync, Self::DiskFull, Self::DiskError, Self::SlowDisk, Self::BitFlip, Self::AddNode,
        Self::RemoveNode, Self::DrainNode, Self::RetireNode, Self::ReplaceNode, Self::RemovedNodeReturns,
        Self::WipedNode, Self::ClonedDisk, Self::BackupRestored, Self::Poison, Self::RollingRestart,
        Self::Overload, Self::WrongKey, Self::NodesMoved, Self::ZoneLoss, Self::OldSnapshot, Self::Restore,
        Self::SlowLink, Self::BlockedPort, Self::LongAbsence,
    ];

    /// Returns the class's display name.
    pub fn name(self) -> &'static str {
        self.widen().name()
    }
}
