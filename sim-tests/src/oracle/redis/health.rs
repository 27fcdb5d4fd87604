//! Determines when the guarantees for Redis clients apply to a region.
//!
//! A region must normally behave like a single Redis server. It is exempt from this guarantee only until it
//! has its first replicas, and while its nodes cannot reach each other, one of its clocks is too far off, or
//! every replica of some partition may be down or behind.

use std::collections::{BTreeMap, BTreeSet};

use super::{END_OF_TIME, RedisHistory, RedisOperation};
use crate::plan::{Fault, FaultClass, NodeId, Plan, PlannedFault};
use crate::record::{DiskLoss, NodeState, RunEvent};

/// How long links may take to reconnect after a network fault ends.
const RECONNECT_DELAY_US_MAX: u64 = 10_000_000;
/// The maximum time that a node takes, after its wrong clock is corrected, to consider the clock healthy
/// again.
const CLOCK_RECOVERY_US_MAX: u64 = 2_000_000;
/// The time that a node is given to catch up on missed writes after an outage or pause, even if it already
/// reports that it is ready.
const CATCH_UP_DURATION_US_MAX: u64 = 3_000_000;
/// How long the other nodes of a region may take to learn of a layout that one node already uses.
const LAYOUT_PROPAGATION_US_MAX: u64 = 1_000_000;
/// How long an acknowledged write may still be in flight to a slow replica.
const WRITE_IN_FLIGHT_US_MAX: u64 = 20_000;

/// A way in which a fault degrades a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RegionImpairment {
    /// The region's nodes may be unable to reach each other, or the whole region is lost.
    InternalNetworkPartition,
    /// A clock in the region is wrong by more than half of `clock_offset_ms_max`.
    ClockSkew,
    /// The given node is down, paused or not ready.
    NodeOutage(NodeId),
    /// A node may be missing some writes. Contains the node's ID, or `None` for a new node that is joining
    /// the region.
    IncompleteReplica(Option<NodeId>),
    /// Commands may be slow or rejected.
    SlowOrRejectedCommands,
    /// The region cannot reach any other region.
    IsolatedFromOtherRegions,
}

#[derive(Clone, Copy, Debug)]
struct TimeSpan {
    from_us: u64,
    until_us: u64,
}

impl TimeSpan {
    fn overlaps(self, from_us: u64, until_us: u64) -> bool {
        self.from_us <= until_us && from_us <= self.until_us
    }

    fn covers(self, from_us: u64, until_us: u64) -> bool {
        self.from_us <= from_us && until_us <= self.until_us
    }

    fn extended_by(self, by_us: u64) -> Self {
        Self { until_us: self.until_us + by_us, ..self }
    }
}

#[derive(Default)]
struct RegionHealth {
    /// The nodes that the region started with.
    initial_nodes: Vec<NodeId>,
    /// Whether a fault has added nodes to the region.
    has_added_nodes: bool,
    impairments: Vec<(RegionImpairment, TimeSpan)>,
    /// The periods in which the region is not required to behave like a single Redis server.
    relaxed_consistency_periods: Vec<TimeSpan>,
}

/// Records when faults degraded each region. The Redis checks use it to tell when a region was required to
/// behave like a single Redis server.
pub(crate) struct ClusterHealthHistory {
    regions: Vec<RegionHealth>,
    fault_spans: Vec<(FaultClass, TimeSpan)>,
}

impl ClusterHealthHistory {
    pub(super) fn new(plan: &Plan, history: &RedisHistory) -> Self {
        let events = &history.cluster_events;
        let regions = plan.shape.regions.iter().map(|_| RegionHealth::default()).collect();
        let mut health = Self { regions, fault_spans: Vec::new() };
        for (node, region) in plan.shape.nodes_with_regions() {
            health.regions[region].initial_nodes.push(node);
            // A node becomes ready before the first layout that includes its region takes effect. Until then,
            // it forwards requests to other regions.
            let bootstrap = history
                .initial_rebalancing_end_us
                .get(&node)
                .map(|&until_us| TimeSpan { from_us: 0, until_us });
            health.regions[region]
                .impairments
                .extend(bootstrap.map(|span| (RegionImpairment::SlowOrRejectedCommands, span)));
        }
        for (planned, span) in fault_spans(plan, events) {
            health.fault_spans.push((planned.fault.class(), span));
            if let Fault::AddNode { region } = planned.fault
                && let Some(split) = period_unknown_to_region(plan, events, region, span.from_us)
            {
                health.regions[usize::from(region)]
                    .impairments
                    .push((RegionImpairment::InternalNetworkPartition, split));
            }
            for (index, region) in health.regions.iter_mut().enumerate() {
                region.record_effect_of_fault(index, planned, span, plan);
            }
        }
        for (node, impairment, span) in node_outage_spans(events).into_iter().chain(empty_disk_spans(history))
        {
            // The region of an added node is not recorded, so charge its outages to every region that gained
            // nodes.
            let is_added = node.0 >= plan.shape.initial_node_count();
            for region in &mut health.regions {
                if region.initial_nodes.contains(&node) || is_added && region.has_added_nodes {
                    region.impairments.push((impairment, span));
                }
            }
        }
        for region in &mut health.regions {
            region.relaxed_consistency_periods =
                region.find_periods_of_weak_consistency(plan.shape.replicas_per_region as usize);
            region.relaxed_consistency_periods.extend(region.period_without_replicas(history));
        }
        health
    }

    /// Returns whether two operations ran in the same region, and that region had to behave like a single
    /// Redis server throughout both.
    pub(crate) fn must_both_ops_match_standalone_redis(
        &self,
        a: &RedisOperation,
        b: &RedisOperation,
    ) -> bool {
        a.request.region_index == b.request.region_index
            && self.must_match_standalone_redis_during(
                a.request.region_index,
                a.sent_at.at_us.min(b.sent_at.at_us),
                a.acknowledged_at.at_us.max(b.acknowledged_at.at_us),
            )
    }

    /// Returns whether `region` was required to give the same results as a standalone Redis server from
    /// `from_us` to `until_us`. Some faults suspend that requirement.
    pub(crate) fn must_match_standalone_redis_during(
        &self,
        region: usize,
        from_us: u64,
        until_us: u64,
    ) -> bool {
        // An exemption that starts just after the interval also counts, because a write may still be in
        // flight to a replica.
        !self.regions[region]
            .relaxed_consistency_periods
            .iter()
            .any(|span| span.overlaps(from_us, until_us + WRITE_IN_FLIGHT_US_MAX))
    }

    /// Returns whether an operation's region was healthy while the operation ran, and shortly before.
    /// Isolation from other regions counts as healthy.
    pub(crate) fn was_region_healthy_during(&self, operation: &RedisOperation) -> bool {
        let from_us = operation.sent_at.at_us.saturating_sub(CATCH_UP_DURATION_US_MAX);
        let mut impairments = self.regions[operation.request.region_index].impairments.iter();
        !impairments.any(|(impairment, span)| {
            *impairment != RegionImpairment::IsolatedFromOtherRegions
                && span.overlaps(from_us, operation.returned_at_us)
        })
    }

    /// Returns whether a network partition between regions prevented `later` from seeing `earlier`.
    pub(crate) fn was_partitioned_between(&self, earlier: &RedisOperation, later: &RedisOperation) -> bool {
        let regions = [earlier.request.region_index, later.request.region_index];
        let mut impairments = regions.iter().flat_map(|region| &self.regions[*region].impairments);
        regions[0] != regions[1]
            && impairments.any(|(impairment, span)| {
                *impairment == RegionImpairment::IsolatedFromOtherRegions
                    && span.covers(earlier.sent_at.at_us, later.acknowledged_at.at_us)
            })
    }

    /// Returns whether no clock in any region was wrong by more than half of `clock_offset_ms_max` between
    /// `from_us` and `until_us`.
    pub(crate) fn were_clocks_healthy(&self, from_us: u64, until_us: u64) -> bool {
        let mut impairments = self.regions.iter().flat_map(|region| &region.impairments);
        !impairments.any(|(impairment, span)| {
            *impairment == RegionImpairment::ClockSkew && span.overlaps(from_us, until_us)
        })
    }

    /// Returns the classes of the faults that were active for an operation's whole duration.
    pub(super) fn faults_active_throughout(
        &self,
        operation: &RedisOperation,
    ) -> impl Iterator<Item = FaultClass> {
        let active = self
            .fault_spans
            .iter()
            .filter(|(_, span)| span.covers(operation.sent_at.at_us, operation.acknowledged_at.at_us));
        active.map(|(class, _)| *class)
    }
}

impl RegionHealth {
    /// Records the effect, if any, that the fault `planned` has on this region during `span`. `index` is this
    /// region's index in the plan.
    fn record_effect_of_fault(&mut self, index: usize, planned: &PlannedFault, span: TimeSpan, plan: &Plan) {
        let is_this_region = |region: &u16| usize::from(*region) == index;
        let has_node = |node: &NodeId| self.initial_nodes.contains(node);
        let split = (RegionImpairment::InternalNetworkPartition, span.extended_by(RECONNECT_DELAY_US_MAX));
        let permanently = TimeSpan { until_us: END_OF_TIME.at_us, ..span };
        let clock = |node: &NodeId, shift_ms: i64| {
            let offset_ms = plan.shape.clock_offsets_ms.get(usize::from(node.0)).copied().unwrap_or(0);
            let is_out_of_bounds = (offset_ms + shift_ms).unsigned_abs() > plan.shape.clock_offset_ms_max / 2;
            // A fast clock leaves future timestamps, and peers defer those writes until their own clocks
            // catch up.
            let deferred_us = shift_ms.max(0).unsigned_abs() * 1_000;
            (has_node(node) && is_out_of_bounds)
                .then(|| (RegionImpairment::ClockSkew, span.extended_by(CLOCK_RECOVERY_US_MAX + deferred_us)))
        };
        let impairment = match &planned.fault {
            Fault::RegionCut { region, .. } => {
                is_this_region(region).then_some((RegionImpairment::IsolatedFromOtherRegions, span))
            }
            Fault::Partition { left, .. } => self.is_split_by_network_partition(left, None).then_some(split),
            Fault::Bridge { node, left } => {
                self.is_split_by_network_partition(left, Some(*node)).then_some(split)
            }
            Fault::OneWay { from, to } | Fault::Clog { from, to } => {
                (has_node(from) && has_node(to)).then_some(split)
            }
            // Retransmissions can stall a link for longer than a lease lasts.
            Fault::Loss { .. } => {
                Some((RegionImpairment::InternalNetworkPartition, span.extended_by(CATCH_UP_DURATION_US_MAX)))
            }
            Fault::Reset { a, b } => {
                (has_node(a) && has_node(b)).then_some((RegionImpairment::SlowOrRejectedCommands, span))
            }
            Fault::Overload { region } => {
                is_this_region(region).then_some((RegionImpairment::SlowOrRejectedCommands, span))
            }
            Fault::ClockDrift { node, ppm } => {
                clock(node, i64::from(*ppm) * planned.lasts_ms as i64 / 1_000_000)
            }
            Fault::ClockStep { node, by_ms } => clock(node, *by_ms),
            Fault::BootClockBack { node, by_ms } => clock(node, -(*by_ms as i64)),
            Fault::FailedSync { node }
            | Fault::DiskFull { node }
            | Fault::DiskError { node }
            | Fault::RemoveNode { node }
            | Fault::RemovedNodeReturns { node } => {
                has_node(node).then_some((RegionImpairment::NodeOutage(*node), span))
            }
            Fault::SlowDisk { node, .. }
            | Fault::DrainNode { node }
            | Fault::RetireNode { node }
            | Fault::ClonedDisk { node } => has_node(node).then_some((
                RegionImpairment::IncompleteReplica(Some(*node)),
                span.extended_by(CATCH_UP_DURATION_US_MAX),
            )),
            // A corrupt record is repaired only once something reads it.
            Fault::BitFlip { node } => {
                has_node(node).then_some((RegionImpairment::IncompleteReplica(Some(*node)), permanently))
            }
            Fault::AddNode { region } => is_this_region(region).then_some((
                RegionImpairment::IncompleteReplica(None),
                span.extended_by(CATCH_UP_DURATION_US_MAX),
            )),
            Fault::RegionLost { region } => is_this_region(region).then_some(split),
            // A graceful shutdown starts before the node reports its new state.
            Fault::RollingRestart | Fault::NodesMoved { .. } => {
                Some((RegionImpairment::SlowOrRejectedCommands, span))
            }
            _ => None,
        };
        self.impairments.extend(impairment);
        if let Fault::AddNode { region } | Fault::RegionLost { region } = &planned.fault {
            self.has_added_nodes |= is_this_region(region);
        }
    }

    /// Returns whether this region has nodes on both sides of a network partition.
    ///
    /// `left` lists the nodes on one side. Nodes that joined during the simulation are always on the other
    /// side. `bridge` is a node that can still reach both sides, and counts for neither.
    fn is_split_by_network_partition(&self, left: &[NodeId], bridge: Option<NodeId>) -> bool {
        let is_right = |node: &NodeId| !left.contains(node) && Some(*node) != bridge;
        self.initial_nodes.iter().any(|node| left.contains(node))
            && (self.has_added_nodes || self.initial_nodes.iter().any(is_right))
    }

    /// Returns the initial period in which the region has no replicas, and forwards commands to another region.
    /// A forwarded command is concurrent with the first commands that the region commits itself.
    fn period_without_replicas(&self, history: &RedisHistory) -> Option<TimeSpan> {
        let first_served_us =
            self.initial_nodes.iter().filter_map(|node| history.next_partition_served_us(*node, 0)).min()?;
        Some(TimeSpan { from_us: 0, until_us: first_served_us + LAYOUT_PROPAGATION_US_MAX })
    }

    fn find_periods_of_weak_consistency(&self, replicas: usize) -> Vec<TimeSpan> {
        let copies = replicas.min(self.initial_nodes.len());
        let mut exempt = Vec::new();
        for (impairment, span) in &self.impairments {
            if matches!(impairment, RegionImpairment::InternalNetworkPartition | RegionImpairment::ClockSkew)
            {
                exempt.push(*span);
            }
        }
        // The set of impaired nodes changes only when an impairment starts or ends.
        let bounds: BTreeSet<u64> =
            self.impairments.iter().flat_map(|(_, span)| [span.from_us, span.until_us]).collect();
        for (&from_us, &until_us) in bounds.iter().zip(bounds.iter().skip(1)) {
            let mut impaired = BTreeSet::new();
            let mut has_outage = false;
            for (impairment, _) in self.impairments.iter().filter(|(_, span)| span.covers(from_us, until_us))
            {
                match impairment {
                    RegionImpairment::NodeOutage(node) => {
                        has_outage = true;
                        impaired.insert(Some(*node));
                    }
                    RegionImpairment::IncompleteReplica(node) => {
                        impaired.insert(*node);
                    }
                    _ => {}
                }
            }
            // The oracle does not know the layout, so it assumes that the impaired nodes may be all replicas
            // of one partition.
            if has_outage && impaired.len() >= copies {
                exempt.push(TimeSpan { from_us, until_us });
            }
        }
        exempt
    }
}

/// Returns the faults that were injected, each with its active period, in the order in which they started.
fn fault_spans<'a>(plan: &'a Plan, events: &[(u64, RunEvent)]) -> Vec<(&'a PlannedFault, TimeSpan)> {
    let end_us = |fault_index: usize| {
        let is_end_event = |event: &RunEvent| matches!(event, RunEvent::FaultEnded { fault_index: fault, .. } if *fault == fault_index);
        events.iter().find(|(_, event)| is_end_event(event)).map_or(END_OF_TIME.at_us, |(at_us, _)| *at_us)
    };
    let span = |(at_us, event): &(u64, RunEvent)| {
        let RunEvent::FaultStarted { fault_index: fault, .. } = event else { return None };
        Some((plan.faults.get(*fault)?, TimeSpan { from_us: *at_us, until_us: end_us(*fault) }))
    };
    events.iter().filter_map(span).collect()
}

/// Returns how long a node that joins an isolated region has no link to its neighbors. The fault does not cover the
/// new node, so it becomes a member, but its neighbors learn that only once they reach the Raft leader again.
fn period_unknown_to_region(
    plan: &Plan,
    events: &[(u64, RunEvent)],
    region: u16,
    joined_us: u64,
) -> Option<TimeSpan> {
    let isolates = |fault: &Fault| matches!(*fault, Fault::RegionCut { region: cut, .. } if cut == region);
    let mut isolations: Vec<_> = fault_spans(plan, events)
        .into_iter()
        .filter(|(planned, _)| isolates(&planned.fault))
        .map(|(_, span)| span)
        .collect();
    isolations.sort_by_key(|span| span.from_us);
    isolations.iter().find(|span| span.covers(joined_us, joined_us))?;
    let until_us = isolations.iter().fold(joined_us, |until_us, span| {
        if span.from_us <= until_us {
            until_us.max(span.extended_by(RECONNECT_DELAY_US_MAX).until_us)
        } else {
            until_us
        }
    });
    Some(TimeSpan { from_us: joined_us, until_us })
}

/// Returns the periods in which each node had lost its disk, and was not yet a replica again. Such a node
/// can be ready, but only forwards commands.
fn empty_disk_spans(history: &RedisHistory) -> impl Iterator<Item = (NodeId, RegionImpairment, TimeSpan)> {
    history.cluster_events.iter().filter_map(|&(from_us, ref event)| {
        let RunEvent::DiskDataLost { node, loss: DiskLoss::WholeDisk } = *event else { return None };
        let until_us = history.next_partition_served_us(node, from_us).unwrap_or(END_OF_TIME.at_us);
        Some((node, RegionImpairment::IncompleteReplica(Some(node)), TimeSpan { from_us, until_us }))
    })
}

/// Returns the periods in which each node was out of service or removed.
fn node_outage_spans(events: &[(u64, RunEvent)]) -> Vec<(NodeId, RegionImpairment, TimeSpan)> {
    let mut spans = Vec::new();
    // For each ongoing outage: its start time, and how long the node may lag behind afterward.
    let mut outages: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for &(at_us, ref event) in events {
        match *event {
            RunEvent::NodeStateChanged { node, state: state @ (NodeState::Up | NodeState::Removed) } => {
                if let Some((from_us, behind_us)) = outages.remove(&node) {
                    spans.push((
                        node,
                        RegionImpairment::NodeOutage(node),
                        TimeSpan { from_us, until_us: at_us + behind_us },
                    ));
                }
                if state == NodeState::Removed {
                    let span = TimeSpan { from_us: at_us, until_us: END_OF_TIME.at_us };
                    spans.push((node, RegionImpairment::IncompleteReplica(Some(node)), span));
                }
            }
            RunEvent::NodeStateChanged { node, state: NodeState::Paused }
            | RunEvent::DiskDataLost { node, loss: DiskLoss::UnsyncedWrites } => {
                outages.entry(node).or_insert((at_us, 0)).1 = CATCH_UP_DURATION_US_MAX;
            }
            // A rolling restart continues as soon as a node is ready, so a graceful restart gets no time to
            // catch up.
            RunEvent::NodeStateChanged { node, .. } => {
                outages.entry(node).or_insert((at_us, 0));
            }
            _ => {}
        }
    }
    for (node, (from_us, _)) in outages {
        spans.push((
            node,
            RegionImpairment::NodeOutage(node),
            TimeSpan { from_us, until_us: END_OF_TIME.at_us },
        ));
    }
    spans
}
