//! Determines when the guarantees for Redis clients apply to a region.
//!
//! A region must behave like a single Redis server. It is exempt only while its nodes cannot reach each
//! other, one of its clocks is out of bounds, or every replica of some partition may be down or behind.

use std::collections::{BTreeMap, BTreeSet};

use super::{History, NEVER, Operation};
use crate::plan::{Fault, FaultClass, NodeId, Plan, PlannedFault};
use crate::record::{Happening, LostDisk, NodeState};

/// How long links may take to reconnect after a network fault ends.
const RECONNECT_US: u64 = 10_000_000;
/// How long a corrected clock may take to be trusted again.
const CLOCK_RECOVERY_US: u64 = 2_000_000;
/// How long a ready node may still lack the writes that it missed while it was down or paused.
const CATCH_UP_US: u64 = 3_000_000;
/// How long an acknowledged write may still be in flight to a slow replica.
const IN_FLIGHT_US: u64 = 20_000;

/// A way in which a fault degrades a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// The region's nodes may be unable to reach each other, or the whole region is lost.
    Split,
    /// A clock in the region is off from true time by more than half of the permitted offset.
    Clock,
    /// This node is down, paused or not ready.
    Outage(NodeId),
    /// This node may lack some writes. `None` stands for a node that is joining.
    Incomplete(Option<NodeId>),
    /// Commands may be slow or rejected.
    Busy,
    /// The region cannot reach any other region.
    Isolated,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    from_us: u64,
    until_us: u64,
}

impl Span {
    fn touches(self, from_us: u64, until_us: u64) -> bool {
        self.from_us <= until_us && from_us <= self.until_us
    }

    fn covers(self, from_us: u64, until_us: u64) -> bool {
        self.from_us <= from_us && until_us <= self.until_us
    }

    fn extended(self, by_us: u64) -> Self {
        Self { until_us: self.until_us + by_us, ..self }
    }
}

#[derive(Default)]
struct Region {
    /// The nodes that the region started with.
    nodes: Vec<NodeId>,
    /// Whether a fault has added nodes to the region.
    has_grown: bool,
    troubles: Vec<(Trouble, Span)>,
    /// The periods in which the region is not required to behave like a single Redis server.
    exempt: Vec<Span>,
}

/// The impairments and exempt periods of every region over a whole run.
pub(crate) struct Health {
    regions: Vec<Region>,
    faults: Vec<(FaultClass, Span)>,
}

impl Health {
    pub(super) fn new(plan: &Plan, history: &History) -> Self {
        let events = &history.events;
        let regions = plan.shape.regions.iter().map(|_| Region::default()).collect();
        let mut health = Self { regions, faults: Vec::new() };
        for (node, region) in plan.shape.placed() {
            health.regions[region].nodes.push(node);
            // A node becomes ready before the first layout that includes its region takes effect. Until then,
            // it forwards requests to other regions.
            let bootstrap = history.settled_us.get(&node).map(|&until_us| Span { from_us: 0, until_us });
            health.regions[region].troubles.extend(bootstrap.map(|span| (Trouble::Busy, span)));
        }
        for (planned, span) in fault_spans(plan, events) {
            health.faults.push((planned.fault.class(), span));
            for (index, region) in health.regions.iter_mut().enumerate() {
                region.add_fault(index, planned, span, plan);
            }
        }
        for (node, trouble, span) in node_spans(events) {
            // The region of an added node is not recorded, so charge its outages to every region that gained
            // nodes.
            let is_added = node.0 >= plan.shape.nodes();
            for region in &mut health.regions {
                if region.nodes.contains(&node) || is_added && region.has_grown {
                    region.troubles.push((trouble, span));
                }
            }
        }
        for region in &mut health.regions {
            region.exempt = region.exemptions(plan.shape.replicas_per_region as usize);
        }
        health
    }

    /// Returns whether two operations ran in the same region, and that region had to behave like a single
    /// Redis server throughout both.
    pub(crate) fn is_one_server(&self, a: &Operation, b: &Operation) -> bool {
        a.request.region == b.request.region
            && self.is_one_server_during(a.request.region, a.start.us.min(b.start.us), a.end.us.max(b.end.us))
    }

    /// Returns whether a region had to behave like a single Redis server from `from_us` to `until_us`.
    pub(crate) fn is_one_server_during(&self, region: usize, from_us: u64, until_us: u64) -> bool {
        // An exemption that starts just after the interval also counts, because a write may still be in
        // flight to a replica.
        !self.regions[region].exempt.iter().any(|span| span.touches(from_us, until_us + IN_FLIGHT_US))
    }

    /// Returns whether an operation's region was healthy while the operation ran, and shortly before.
    /// Isolation from other regions counts as healthy.
    pub(crate) fn is_undisturbed(&self, operation: &Operation) -> bool {
        let from_us = operation.start.us.saturating_sub(CATCH_UP_US);
        let mut troubles = self.regions[operation.request.region].troubles.iter();
        !troubles.any(|(trouble, span)| {
            *trouble != Trouble::Isolated && span.touches(from_us, operation.returned_us)
        })
    }

    /// Returns whether a network partition between regions prevented `later` from seeing `earlier`.
    pub(crate) fn separates(&self, earlier: &Operation, later: &Operation) -> bool {
        let regions = [earlier.request.region, later.request.region];
        let mut troubles = regions.iter().flat_map(|region| &self.regions[*region].troubles);
        regions[0] != regions[1]
            && troubles.any(|(trouble, span)| {
                *trouble == Trouble::Isolated && span.covers(earlier.start.us, later.end.us)
            })
    }

    /// Returns whether the clocks of all regions were within bounds between `from_us` and `until_us`.
    pub(crate) fn are_clocks_sound(&self, from_us: u64, until_us: u64) -> bool {
        let mut troubles = self.regions.iter().flat_map(|region| &region.troubles);
        !troubles.any(|(trouble, span)| *trouble == Trouble::Clock && span.touches(from_us, until_us))
    }

    /// Returns the classes of the faults that were active for an operation's whole duration.
    pub(super) fn faults_throughout(&self, operation: &Operation) -> impl Iterator<Item = FaultClass> {
        let active = self.faults.iter().filter(|(_, span)| span.covers(operation.start.us, operation.end.us));
        active.map(|(class, _)| *class)
    }
}

impl Region {
    /// Records the impairment, if any, that a fault causes in this region. `index` is the region's index in
    /// the plan.
    fn add_fault(&mut self, index: usize, planned: &PlannedFault, span: Span, plan: &Plan) {
        let is_here = |region: &u16| usize::from(*region) == index;
        let has = |node: &NodeId| self.nodes.contains(node);
        let split = (Trouble::Split, span.extended(RECONNECT_US));
        let permanently = Span { until_us: NEVER.us, ..span };
        let clock = |node: &NodeId, shift_ms: i64| {
            let offset_ms = plan.shape.clock_offsets_ms.get(usize::from(node.0)).copied().unwrap_or(0);
            let is_out_of_bounds = (offset_ms + shift_ms).unsigned_abs() > plan.shape.clock_offset_ms_max / 2;
            // A fast clock leaves future timestamps, and peers defer those writes until their own clocks
            // catch up.
            let held_us = shift_ms.max(0).unsigned_abs() * 1_000;
            (has(node) && is_out_of_bounds)
                .then(|| (Trouble::Clock, span.extended(CLOCK_RECOVERY_US + held_us)))
        };
        let trouble = match &planned.fault {
            Fault::RegionCut { region, .. } => is_here(region).then_some((Trouble::Isolated, span)),
            Fault::Partition { left, .. } => self.is_divided(left, None).then_some(split),
            Fault::Bridge { node, left } => self.is_divided(left, Some(*node)).then_some(split),
            Fault::OneWay { from, to } | Fault::Clog { from, to } => (has(from) && has(to)).then_some(split),
            // Retransmissions can stall a link for longer than a lease lasts.
            Fault::Loss { .. } => Some((Trouble::Split, span.extended(CATCH_UP_US))),
            Fault::Reset { a, b } => (has(a) && has(b)).then_some((Trouble::Busy, span)),
            Fault::Overload { region } => is_here(region).then_some((Trouble::Busy, span)),
            Fault::ClockDrift { node, ppm } => {
                clock(node, i64::from(*ppm) * planned.lasts_ms as i64 / 1_000_000)
            }
            Fault::ClockStep { node, by_ms } => clock(node, *by_ms),
            Fault::BootClockBack { node, by_ms } => clock(node, -(*by_ms as i64)),
            Fault::FailedSync { node }
            | Fault::DiskFull { node }
            | Fault::DiskError { node }
            | Fault::RemoveNode { node }
            | Fault::RemovedNodeReturns { node } => has(node).then_some((Trouble::Outage(*node), span)),
            Fault::SlowDisk { node, .. }
            | Fault::DrainNode { node }
            | Fault::RetireNode { node }
            | Fault::ClonedDisk { node } => {
                has(node).then_some((Trouble::Incomplete(Some(*node)), span.extended(CATCH_UP_US)))
            }
            // A corrupt record is repaired only once something reads it.
            Fault::BitFlip { node } => has(node).then_some((Trouble::Incomplete(Some(*node)), permanently)),
            Fault::AddNode { region } => {
                is_here(region).then_some((Trouble::Incomplete(None), span.extended(CATCH_UP_US)))
            }
            Fault::RegionLost { region } => is_here(region).then_some(split),
            // A graceful shutdown starts before the node reports its new state.
            Fault::RollingRestart | Fault::NodesMoved { .. } => Some((Trouble::Busy, span)),
            _ => None,
        };
        self.troubles.extend(trouble);
        if let Fault::AddNode { region } | Fault::RegionLost { region } = &planned.fault {
            self.has_grown |= is_here(region);
        }
    }

    /// Returns whether a network partition has nodes of this region on both sides. Added nodes are never in
    /// `left`.
    fn is_divided(&self, left: &[NodeId], bridge: Option<NodeId>) -> bool {
        let is_right = |node: &NodeId| !left.contains(node) && Some(*node) != bridge;
        self.nodes.iter().any(|node| left.contains(node))
            && (self.has_grown || self.nodes.iter().any(is_right))
    }

    fn exemptions(&self, replicas: usize) -> Vec<Span> {
        let copies = replicas.min(self.nodes.len());
        let mut exempt = Vec::new();
        for (trouble, span) in &self.troubles {
            if matches!(trouble, Trouble::Split | Trouble::Clock) {
                exempt.push(*span);
            }
        }
        // The set of impaired nodes changes only when an impairment starts or ends.
        let bounds: BTreeSet<u64> =
            self.troubles.iter().flat_map(|(_, span)| [span.from_us, span.until_us]).collect();
        for (&from_us, &until_us) in bounds.iter().zip(bounds.iter().skip(1)) {
            let mut impaired = BTreeSet::new();
            let mut has_outage = false;
            for (trouble, _) in self.troubles.iter().filter(|(_, span)| span.covers(from_us, until_us)) {
                match trouble {
                    Trouble::Outage(node) => {
                        has_outage = true;
                        impaired.insert(Some(*node));
                    }
                    Trouble::Incomplete(node) => {
                        impaired.insert(*node);
                    }
                    _ => {}
                }
            }
            // The oracle does not know the layout, so it assumes that the impaired nodes may be all replicas
            // of one partition.
            if has_outage && impaired.len() >= copies {
                exempt.push(Span { from_us, until_us });
            }
        }
        exempt
    }
}

/// Returns the faults that were injected, each with its active period, in the order in which they started.
fn fault_spans<'a>(plan: &'a Plan, events: &[(u64, Happening)]) -> Vec<(&'a PlannedFault, Span)> {
    let end_us = |number: usize| {
        let ends =
            |event: &Happening| matches!(event, Happening::FaultEnded { fault, .. } if *fault == number);
        events.iter().find(|(_, event)| ends(event)).map_or(NEVER.us, |(at_us, _)| *at_us)
    };
    let span = |(at_us, event): &(u64, Happening)| {
        let Happening::FaultBegan { fault, .. } = event else { return None };
        Some((plan.faults.get(*fault)?, Span { from_us: *at_us, until_us: end_us(*fault) }))
    };
    events.iter().filter_map(span).collect()
}

/// Returns the periods in which each node was out of service or removed.
fn node_spans(events: &[(u64, Happening)]) -> Vec<(NodeId, Trouble, Span)> {
    let mut spans = Vec::new();
    // For each ongoing outage: its start time, and how long the node may lag behind afterward.
    let mut outages: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for &(at_us, ref event) in events {
        match *event {
            Happening::Node { node, state: state @ (NodeState::Up | NodeState::Removed) } => {
                if let Some((from_us, behind_us)) = outages.remove(&node) {
                    spans.push((node, Trouble::Outage(node), Span { from_us, until_us: at_us + behind_us }));
                }
                if state == NodeState::Removed {
                    let span = Span { from_us: at_us, until_us: NEVER.us };
                    spans.push((node, Trouble::Incomplete(Some(node)), span));
                }
            }
            Happening::Node { node, state: NodeState::Paused }
            | Happening::DiskLost { node, lost: LostDisk::Unsynced } => {
                outages.entry(node).or_insert((at_us, 0)).1 = CATCH_UP_US;
            }
            // A rolling restart continues as soon as a node is ready, so a graceful restart gets no time to
            // catch up.
            Happening::Node { node, .. } => {
                outages.entry(node).or_insert((at_us, 0));
            }
            _ => {}
        }
    }
    for (node, (from_us, _)) in outages {
        spans.push((node, Trouble::Outage(node), Span { from_us, until_us: NEVER.us }));
    }
    spans
}
