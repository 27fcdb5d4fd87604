//! Tracks the faults of all nodes and the network, to determine which writes a node may have lost and whether
//! its clock may be wrong.

use std::collections::{BTreeMap, BTreeSet};

use super::node_history::{DataLoss, NodeHistory, TimeSpan};
use crate::internal::plan::{Fault, FaultClass, NodeId, Plan, SimulationDetailLevel};
use crate::internal::record::{DiskLoss, NodeState, RecordedSimulationPhase, RunEvent};

/// The extra time, beyond the configured sync interval, that a healthy node may need to sync a write to disk.
const EXTRA_TIME_FOR_DISK_SYNC_US: u64 = 250_000;

/// How long a healthy cluster may take to replicate a write, beyond the latency between regions.
const REPLICATION_OVERHEAD_US_MAX: u64 = 200_000;

/// How long links may take to reconnect after a node starts or a network fault ends.
const RECONNECT_DELAY_US_MAX: u64 = 10_000_000;

/// How long a node's clock may remain wrong after a clock fault ends.
const CLOCK_RECOVERY_US_MAX: u64 = 10_000_000;

/// When a write becomes durable on a node: immediately, at the next log sync, or at the next checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WritePersistence {
    /// The node acknowledged the write as synced to disk.
    Synced,
    /// The write is in the node's write-ahead log, and reaches the disk with the next sync.
    AwaitingLogSync,
    /// The write reaches the disk only with the next checkpoint. This happens if the node received it in a
    /// full record copy from a peer, because such copies bypass the write-ahead log.
    AwaitingCheckpoint,
}

/// The history of every node and of the network between the nodes.
#[derive(Debug)]
pub(crate) struct ClusterHistory {
    plan: Plan,
    node_histories: BTreeMap<NodeId, NodeHistory>,
    active_network_fault_indexes: BTreeSet<usize>,
    network_healthy_since_us: u64,
    /// The time at which a network fault last ended.
    last_network_fault_end_us: Option<u64>,
    /// The start and end time of each fault that can disrupt the network within a region, by the fault's
    /// index in the plan.
    intra_region_network_fault_spans: BTreeMap<usize, TimeSpan>,
    /// The region and the period of each fault that isolates a region, by the fault's index in the plan.
    region_isolations: BTreeMap<usize, (usize, TimeSpan)>,
    may_have_rebalanced: bool,
    first_fault_at_us: Option<u64>,
    /// The time at which each disk backup was taken, by the fault's index in the plan.
    backup_times_us: BTreeMap<usize, u64>,
}

impl ClusterHistory {
    pub(super) fn new(plan: &Plan) -> Self {
        let node = |region| NodeHistory {
            region_index: Some(region),
            state: Some(NodeState::Up),
            ..NodeHistory::default()
        };
        let node_histories = plan.shape.nodes_with_regions().map(|(id, region)| (id, node(region))).collect();
        Self {
            plan: plan.clone(),
            node_histories,
            active_network_fault_indexes: BTreeSet::new(),
            network_healthy_since_us: 0,
            last_network_fault_end_us: None,
            intra_region_network_fault_spans: BTreeMap::new(),
            region_isolations: BTreeMap::new(),
            may_have_rebalanced: false,
            first_fault_at_us: None,
            backup_times_us: BTreeMap::new(),
        }
    }

    pub(super) fn record_event(&mut self, at_us: u64, event: &RunEvent) {
        match event {
            RunEvent::NodeStateChanged { node, state } => self.node_mut(*node).set_state(at_us, *state),
            RunEvent::DiskDataLost { node, loss } => {
                let data_loss = match loss {
                    DiskLoss::UnsyncedWrites => DataLoss::UnsyncedWrites,
                    DiskLoss::OneRecord | DiskLoss::WholeDisk => DataLoss::PossiblyAllWrites,
                    DiskLoss::WritesSinceBackup { restore_fault_index } => DataLoss::WritesSinceBackup(
                        self.backup_times_us.get(restore_fault_index).copied().unwrap_or_default(),
                    ),
                };
                self.node_mut(*node).data_losses.push((at_us, data_loss));
            }
            RunEvent::HandoverCompleted { node } => {
                let node = self.node_mut(*node);
                node.handover_completion_times_us.push(at_us);
                node.data_losses.push((at_us, DataLoss::PossiblyAllWrites));
            }
            RunEvent::FaultStarted { fault_index: restore_fault_index, class } => {
                self.on_fault_started(at_us, *restore_fault_index, *class)
            }
            RunEvent::FaultEnded { fault_index: restore_fault_index, class } => {
                self.on_fault_ended(at_us, *restore_fault_index, *class)
            }
            RunEvent::PhaseStarted(RecordedSimulationPhase::Heal)
                if self.plan.level == SimulationDetailLevel::Core =>
            {
                self.end_clock_faults(at_us)
            }
            _ => {}
        }
    }

    fn node_mut(&mut self, node: NodeId) -> &mut NodeHistory {
        self.node_histories.entry(node).or_default()
    }

    fn on_fault_started(&mut self, at_us: u64, fault_index: usize, class: FaultClass) {
        if is_network_fault(class) {
            self.active_network_fault_indexes.insert(fault_index);
        }
        self.first_fault_at_us.get_or_insert(at_us);
        self.may_have_rebalanced |= may_move_partitions(class);
        let Some(planned) = self.plan.faults.get(fault_index).cloned() else { return };
        let span = TimeSpan { from_us: at_us, until_us: None };
        if is_network_fault(class) && class != FaultClass::RegionCut {
            self.intra_region_network_fault_spans.insert(fault_index, span);
        }
        match planned.fault {
            Fault::RegionCut { region, .. } => {
                self.region_isolations.insert(fault_index, (region.into(), span));
            }
            Fault::FailedSync { node } | Fault::DiskFull { node } | Fault::DiskError { node } => {
                let node = self.node_mut(node);
                node.data_losses.push((at_us, DataLoss::UnsyncedWrites));
                node.failed_disk_periods.push(span);
            }
            Fault::SlowDisk { node, by_ms } => {
                self.node_mut(node).slow_disk_periods_with_delay_us.push((span, by_ms * 1_000))
            }
            Fault::ClockDrift { node, .. }
            | Fault::ClockStep { node, .. }
            | Fault::BootClockBack { node, .. } => {
                self.node_mut(node).clock_fault_spans.insert(fault_index, span);
            }
            Fault::BackupRestored { .. } | Fault::OldSnapshot { .. } => {
                self.backup_times_us.insert(fault_index, at_us);
            }
            // The data on these disks no longer counts as durable. A fenced node keeps its disk, but nothing
            // reads it again.
            Fault::ClonedDisk { node }
            | Fault::WipedNode { node }
            | Fault::ReplaceNode { node }
            | Fault::RemoveNode { node }
            | Fault::BitFlip { node } => {
                self.node_mut(node).data_losses.push((at_us, DataLoss::PossiblyAllWrites));
            }
            Fault::RegionLost { region } => {
                let is_in_region = |node: &&mut NodeHistory| node.region_index == Some(region.into());
                let lost = self.node_histories.values_mut().filter(is_in_region);
                lost.for_each(|node| node.data_losses.push((at_us, DataLoss::PossiblyAllWrites)));
            }
            _ => {}
        }
    }

    fn on_fault_ended(&mut self, at_us: u64, fault_index: usize, class: FaultClass) {
        self.intra_region_network_fault_spans
            .entry(fault_index)
            .and_modify(|span| span.until_us = Some(at_us));
        self.region_isolations.entry(fault_index).and_modify(|(_, span)| span.until_us = Some(at_us));
        if self.active_network_fault_indexes.remove(&fault_index) {
            self.last_network_fault_end_us = Some(at_us);
            if self.active_network_fault_indexes.is_empty() {
                self.network_healthy_since_us = at_us;
            }
        }
        // At the core level, a clock keeps its accumulated drift until the heal phase.
        let is_clock_corrected =
            class != FaultClass::ClockDrift || self.plan.level == SimulationDetailLevel::FullStack;
        for node in self.node_histories.values_mut() {
            if is_clock_corrected && let Some(span) = node.clock_fault_spans.get_mut(&fault_index) {
                span.until_us = Some(at_us);
            }
        }
        let slow = match self.plan.faults.get(fault_index).map(|planned| &planned.fault) {
            Some(Fault::SlowDisk { node, .. }) => self.node_histories.get_mut(node),
            _ => None,
        };
        if let Some((span, _)) = slow.and_then(|node| node.slow_disk_periods_with_delay_us.last_mut()) {
            span.until_us = Some(at_us);
        }
    }

    /// Ends all clock faults that are still active at `at_us`.
    fn end_clock_faults(&mut self, at_us: u64) {
        let spans = self.node_histories.values_mut().flat_map(|node| node.clock_fault_spans.values_mut());
        spans.filter(|span| span.until_us.is_none()).for_each(|span| span.until_us = Some(at_us));
    }

    /// Returns the index of a node's region. Returns `None` if the node joined during the run, because its
    /// region is not recorded.
    pub(crate) fn region_of_node(&self, node: NodeId) -> Option<usize> {
        self.node_histories.get(&node)?.region_index
    }

    /// Returns whether a write that `from` accepted at `from_us` can have reached `to` by `until_us`.
    pub(super) fn may_replicate(&self, from: NodeId, to: NodeId, (from_us, until_us): (u64, u64)) -> bool {
        let (Some(from), Some(to)) = (self.region_of_node(from), self.region_of_node(to)) else {
            return true;
        };
        let is_isolated = |(region, span): &(usize, TimeSpan)| {
            // A node that joins during the fault reaches both sides.
            !self.may_have_rebalanced
                && [from, to].contains(region)
                && span.from_us < from_us
                && span.until_us.is_none_or(|end_us| end_us > until_us)
        };
        // Simulated time advances in steps, so a message can seem faster than its link.
        let latency_us = self.plan.shape.wan_latency.latency_us_min / 2;
        from == to || from_us + latency_us <= until_us && !self.region_isolations.values().any(is_isolated)
    }

    /// Returns whether a write that was applied by `applied_us` must be on every replica from `from_us` to
    /// `until_us`. That is known only before the first fault.
    pub(super) fn must_have_replicated(&self, applied_us: u64, (from_us, until_us): (u64, u64)) -> bool {
        let shape = &self.plan.shape;
        // An overflowing send buffer leaves the write to anti-entropy.
        shape.peer_buffer_bytes_max >= 64 << 10
            && self.first_fault_at_us.is_none_or(|fault_us| fault_us > until_us)
            && applied_us.saturating_add(2 * shape.wan_latency.latency_us_max + REPLICATION_OVERHEAD_US_MAX)
                < from_us
    }

    /// Returns whether no node can have lost a write that it received within `span_us`, up to `until_us`.
    pub(crate) fn must_all_retain_write(&self, span_us: (u64, u64), until_us: u64) -> bool {
        self.node_histories.keys().all(|node| {
            self.must_retain_write(*node, WritePersistence::AwaitingCheckpoint, span_us, until_us)
        })
    }

    /// Returns the nodes that may belong to `region`. This includes every node that joined during the run,
    /// because the region of such a node is not recorded.
    pub(crate) fn nodes_possibly_in_region(&self, region: usize) -> impl Iterator<Item = NodeId> + '_ {
        let may_be_in_region =
            move |node: &NodeHistory| node.region_index.is_none_or(|node_region| node_region == region);
        self.node_histories.iter().filter(move |(_, node)| may_be_in_region(node)).map(|(id, _)| *id)
    }

    /// Returns whether a node is running, whether or not it is ready.
    pub(crate) fn is_running(&self, node: NodeId) -> bool {
        let state = self.node_histories.get(&node).and_then(|node| node.state);
        matches!(state, Some(NodeState::Up | NodeState::Unready))
    }

    /// Returns the time at which a node was removed from the cluster, unless it has rejoined since.
    pub(crate) fn removed_at_us(&self, node: NodeId) -> Option<u64> {
        self.node_histories.get(&node)?.removed_at_us
    }

    /// Returns the times at which `node` finished draining, which means that it had copied all of its data to
    /// the other replicas.
    pub(crate) fn handover_completion_times_us(&self, node: NodeId) -> &[u64] {
        self.node_histories.get(&node).map(|node| &*node.handover_completion_times_us).unwrap_or_default()
    }

    /// Returns how many times a node started between `from_us` and `until_us`.
    pub(crate) fn restart_count(&self, node: NodeId, from_us: u64, until_us: u64) -> usize {
        let starts = self.node_histories.get(&node).map(|node| &*node.start_times_us).unwrap_or_default();
        starts.iter().filter(|at_us| (from_us..=until_us).contains(*at_us)).count()
    }

    /// Returns the highest number of times that any one node started between `from_us` and `until_us`.
    pub(crate) fn highest_restart_count(&self, from_us: u64, until_us: u64) -> usize {
        self.node_histories
            .keys()
            .map(|node| self.restart_count(*node, from_us, until_us))
            .max()
            .unwrap_or_default()
    }

    /// Returns whether any fault may have changed the membership, and so moved partitions between nodes.
    pub(crate) fn may_have_rebalanced(&self) -> bool {
        self.may_have_rebalanced
    }

    /// Returns how long the network has been free of faults at `at_us`, or 0 during a network fault.
    pub(crate) fn network_healthy_duration_us(&self, at_us: u64) -> u64 {
        if self.active_network_fault_indexes.is_empty() {
            at_us.saturating_sub(self.network_healthy_since_us)
        } else {
            0
        }
    }

    /// Returns whether the only active network faults, if any, are those that isolate a whole region. Returns
    /// `false` if a network fault ended so recently that links may still be reconnecting at `from_us`.
    pub(crate) fn is_network_healthy_except_region_isolation(&self, from_us: u64) -> bool {
        let class =
            |fault_index: &usize| self.plan.faults.get(*fault_index).map(|planned| planned.fault.class());
        self.last_network_fault_end_us.is_none_or(|healed_us| healed_us + RECONNECT_DELAY_US_MAX < from_us)
            && self
                .active_network_fault_indexes
                .iter()
                .all(|fault_index| class(fault_index) == Some(FaultClass::RegionCut))
    }

    /// Returns whether the links within every region were free of faults between `from_us` and `until_us`.
    pub(crate) fn were_intra_region_links_healthy(&self, from_us: u64, until_us: u64) -> bool {
        !self.intra_region_network_fault_spans.values().any(|span| span.overlaps(from_us, until_us, 0))
    }

    /// Returns whether a node's disk was slow or rejected writes between `from_us` and `until_us`.
    pub(crate) fn had_disk_fault(&self, node: NodeId, from_us: u64, until_us: u64) -> bool {
        self.node_histories.get(&node).is_some_and(|node| {
            let mut spans = node
                .failed_disk_periods
                .iter()
                .chain(node.slow_disk_periods_with_delay_us.iter().map(|(span, _)| span));
            spans.any(|span| span.overlaps(from_us, until_us, 0))
        })
    }

    /// Returns whether a node has been running since `from_us`, without a restart or pause.
    pub(crate) fn has_run_continuously_since(&self, node: NodeId, from_us: u64) -> bool {
        let was_paused =
            |node: &NodeHistory| node.pauses.iter().any(|span| span.overlaps(from_us, u64::MAX, 0));
        self.is_running(node)
            && self.up_since_us(node) <= from_us
            && !self.node_histories.get(&node).is_some_and(was_paused)
    }

    /// Returns whether no network fault is currently active.
    pub(crate) fn is_network_healthy(&self) -> bool {
        self.active_network_fault_indexes.is_empty()
    }

    /// Returns the nodes that must respond promptly between `from_us` and `until_us`. These nodes are ready,
    /// and had no recent restart, pause, disk fault or clock fault.
    pub(crate) fn responsive_nodes(&self, from_us: u64, until_us: u64) -> impl Iterator<Item = NodeId> + '_ {
        let is_responsive = move |(id, node): &(&NodeId, &NodeHistory)| {
            let is_ready = node.state == Some(NodeState::Up)
                && (node.start_times_us.is_empty() || node.up_since_us + RECONNECT_DELAY_US_MAX < from_us);
            let mut stalls = node
                .pauses
                .iter()
                .chain(&node.failed_disk_periods)
                .chain(node.slow_disk_periods_with_delay_us.iter().map(|(span, _)| span));
            is_ready
                && !stalls.any(|span| span.overlaps(from_us, until_us, RECONNECT_DELAY_US_MAX))
                && !self.had_clock_fault(**id, from_us, until_us)
        };
        self.node_histories.iter().filter(is_responsive).map(|(id, _)| *id)
    }

    /// Returns whether every node must have been able to reach every other between `from_us` and `until_us`.
    pub(crate) fn was_fully_connected(&self, from_us: u64, until_us: u64) -> bool {
        self.is_network_healthy()
            && self.is_network_healthy_except_region_isolation(from_us)
            && self.responsive_nodes(from_us, until_us).count() == self.node_histories.len()
    }

    /// Returns the time at which a node last started.
    pub(crate) fn up_since_us(&self, node: NodeId) -> u64 {
        self.node_histories.get(&node).map_or(0, |node| node.up_since_us)
    }

    /// Returns the number of running nodes with a healthy clock at `at_us`, and the total number of nodes.
    pub(crate) fn count_healthy_clocks(&self, at_us: u64) -> (usize, usize) {
        let is_healthy = |id: &&NodeId| self.is_running(**id) && !self.had_clock_fault(**id, at_us, at_us);
        (self.node_histories.keys().filter(is_healthy).count(), self.node_histories.len())
    }

    /// Returns whether a fault may have affected a node's clock between `from_us` and `until_us`.
    pub(crate) fn had_clock_fault(&self, node: NodeId, from_us: u64, until_us: u64) -> bool {
        let overlaps = |span: &TimeSpan| span.overlaps(from_us, until_us, CLOCK_RECOVERY_US_MAX);
        self.node_histories.get(&node).is_some_and(|node| node.clock_fault_spans.values().any(overlaps))
    }

    /// Returns whether a fault may have affected any node's clock up to `until_us`.
    pub(crate) fn had_any_clock_fault(&self, until_us: u64) -> bool {
        self.node_histories.keys().any(|node| self.had_clock_fault(*node, 0, until_us))
    }

    /// Returns the clock jump that affects `node` at `at_us`: its size in milliseconds and its start time in
    /// microseconds.
    ///
    /// Returns `None` if there is no such jump. Also returns `None` if the node has had any other clock
    /// fault, because the total offset is then unknown.
    pub(crate) fn active_clock_step(&self, node: NodeId, at_us: u64) -> Option<(i64, u64)> {
        let faults = &self.node_histories.get(&node)?.clock_fault_spans;
        let (fault_index, span) = faults.iter().rfind(|(_, span)| span.overlaps(at_us, at_us, 0))?;
        match self.plan.faults.get(*fault_index)?.fault {
            Fault::ClockStep { by_ms, .. } if faults.len() == 1 => Some((by_ms, span.from_us)),
            _ => None,
        }
    }

    /// Returns whether `node` must still have a write at `until_us`, because no fault can have erased it. The
    /// node applied the write between `from_us` and `applied_us`.
    pub(crate) fn must_retain_write(
        &self,
        node: NodeId,
        persistence: WritePersistence,
        (from_us, applied_us): (u64, u64),
        until_us: u64,
    ) -> bool {
        let Some(node) = self.node_histories.get(&node) else { return true };
        let is_on_disk = |at_us: u64| match persistence {
            WritePersistence::Synced => true,
            WritePersistence::AwaitingLogSync => {
                node.is_write_guaranteed_synced(applied_us, at_us, self.disk_sync_delay_us_max())
            }
            WritePersistence::AwaitingCheckpoint => node.is_write_guaranteed_synced(
                applied_us,
                at_us,
                self.disk_sync_delay_us_max() + self.checkpoint_delay_us_max(),
            ),
        };
        // Start at `from_us`, because the node may have applied the write and then lost it before the
        // response was recorded.
        let mut losses = node.data_losses.iter().filter(|(at_us, _)| (from_us..=until_us).contains(at_us));
        losses.all(|(at_us, data_loss)| match data_loss {
            DataLoss::UnsyncedWrites => {
                is_on_disk(*at_us)
                    || matches!(persistence, WritePersistence::AwaitingLogSync)
                        && self.plan.has_only_regional_stress()
            }
            DataLoss::PossiblyAllWrites => false,
            DataLoss::WritesSinceBackup(backup_us) => applied_us < *backup_us && is_on_disk(*backup_us),
        })
    }

    /// Returns the maximum time until a healthy node's next checkpoint has written a changed record from
    /// memory to disk.
    fn checkpoint_delay_us_max(&self) -> u64 {
        2_000_000 + 2_000 * self.plan.shape.checkpoint_interval_ms
    }

    /// Returns the maximum time that a healthy node takes to sync a write to disk.
    pub(crate) fn disk_sync_delay_us_max(&self) -> u64 {
        let shape = &self.plan.shape;
        1_000 * shape.sync_interval_ms + 4 * shape.fsync_latency.latency_us_max + EXTRA_TIME_FOR_DISK_SYNC_US
    }
}

fn is_network_fault(class: FaultClass) -> bool {
    use FaultClass::{
        BlockedPort, Bridge, Clog, Delay, Duplicate, Loss, OneWay, Overload, Partition, RegionCut, Reorder,
        Reset, SlowLink,
    };
    matches!(
        class,
        RegionCut
            | Partition
            | OneWay
            | Bridge
            | Clog
            | Loss
            | Duplicate
            | Reorder
            | Delay
            | Reset
            | Overload
            | SlowLink
            | BlockedPort
    )
}

fn may_move_partitions(class: FaultClass) -> bool {
    use FaultClass::{
        AddNode, BackupRestored, ClonedDisk, DrainNode, OldSnapshot, RegionLost, RemoveNode,
        RemovedNodeReturns, ReplaceNode, RetireNode, WipedNode,
    };
    matches!(
        class,
        AddNode
            | RemoveNode
            | DrainNode
            | RetireNode
            | ReplaceNode
            | RemovedNodeReturns
            | RegionLost
            | WipedNode
            | ClonedDisk
            | BackupRestored
            | OldSnapshot
    )
}
