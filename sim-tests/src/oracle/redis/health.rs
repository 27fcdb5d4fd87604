//! When the contract's guarantees apply to a region.
//!
//! A region must behave like one Redis server except while its nodes cannot reach each other, one of
//! its clocks is out of bounds, or every replica of some partition may be down or behind.

use std::collections::{BTreeMap, BTreeSet};

use super::{History, NEVER, Operation};
use crate::plan::{Fault, FaultClass, NodeId, Plan, PlannedFault};
use crate::record::{Happening, LostDisk, NodeState};

/// How long links may take to come back after a network fault.
const RECONNECT_US: u64 = 10_000_000;
/// How long a clock that is correct again may take to be trusted.
const CLOCK_RECOVERY_US: u64 = 2_000_000;
/// How long a ready node may still lack writes that it missed while it was down or frozen.
const CATCH_UP_US: u64 = 3_000_000;
/// A write that was acknowledged this long before a fault may still be on its way to a slow replica.
const IN_FLIGHT_US: u64 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// Nodes of the region may not reach each other, or all are gone.
    Split,
    /// A clock is off by more than the permitted offset.
    Clock,
    /// The node is down, frozen or not ready.
    Outage(NodeId),
    /// The node may not be a complete replica. None: a node that is joining.
    Incomplete(Option<NodeId>),
    /// Commands may be slow or rejected.
    Busy,
    /// The region reaches no other region.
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
    /// Its nodes at the start.
    nodes: Vec<NodeId>,
    /// A fault has added nodes to it.
    has_grown: bool,
    troubles: Vec<(Trouble, Span)>,
    /// When it need not behave like one server.
    exempt: Vec<Span>,
}

/// The condition of each region over a whole run.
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
            // Nodes are ready before the first layout with their region serves. Until then they forward to other regions.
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
            // The region of an added node is not recorded, so it counts wherever nodes were added.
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

    /// Whether two operations ran in one region that had to behave like one server throughout both.
    pub(crate) fn is_one_server(&self, a: &Operation, b: &Operation) -> bool {
        a.request.region == b.request.region
            && self.is_one_server_during(a.request.region, a.start.us.min(b.start.us), a.end.us.max(b.end.us))
    }

    pub(crate) fn is_one_server_during(&self, region: usize, from_us: u64, until_us: u64) -> bool {
        !self.regions[region].exempt.iter().any(|span| span.touches(from_us, until_us + IN_FLIGHT_US))
    }

    /// Whether nothing was wrong inside the region while an operation ran, or shortly before.
    pub(crate) fn is_undisturbed(&self, operation: &Operation) -> bool {
        let from_us = operation.start.us.saturating_sub(CATCH_UP_US);
        let mut troubles = self.regions[operation.request.region].troubles.iter();
        !troubles.any(|(trouble, span)| {
            *trouble != Trouble::Isolated && span.touches(from_us, operation.returned_us)
        })
    }

    /// Whether a network partition kept `later` from learning of `earlier`.
    pub(crate) fn separates(&self, earlier: &Operation, later: &Operation) -> bool {
        let regions = [earlier.request.region, later.request.region];
        let mut troubles = regions.iter().flat_map(|region| &self.regions[*region].troubles);
        regions[0] != regions[1]
            && troubles.any(|(trouble, span)| {
                *trouble == Trouble::Isolated && span.covers(earlier.start.us, later.end.us)
            })
    }

    /// Whether the clocks of all regions were within bounds between these times.
    pub(crate) fn are_clocks_sound(&self, from_us: u64, until_us: u64) -> bool {
        let mut troubles = self.regions.iter().flat_map(|region| &region.troubles);
        !troubles.any(|(trouble, span)| *trouble == Trouble::Clock && span.touches(from_us, until_us))
    }

    pub(super) fn faults_throughout(&self, operation: &Operation) -> impl Iterator<Item = FaultClass> {
        let active = self.faults.iter().filter(|(_, span)| span.covers(operation.start.us, operation.end.us));
        active.map(|(class, _)| *class)
    }
}

impl Region {
    fn add_fault(&mut self, index: usize, planned: &PlannedFault, span: Span, plan: &Plan) {
        let is_here = |region: &u16| usize::from(*region) == index;
        let has = |node: &NodeId| self.nodes.contains(node);
        let split = (Trouble::Split, span.extended(RECONNECT_US));
        let permanently = Span { until_us: NEVER.us, ..span };
        let clock = |node: &NodeId, shift_ms: i64| {
            let offset_ms = plan.shape.clock_offsets_ms.get(usize::from(node.0)).copied().unwrap_or(0);
            let is_out_of_bounds = (offset_ms + shift_ms).unsigned_abs() > plan.shape.clock_offset_ms_max / 2;
            // Peers hold back writes from the future until they are due.
            let held_us = shift_ms.max(0).unsigned_abs() * 1_000;
            (has(node) && is_out_of_bounds)
                .then(|| (Trouble::Clock, span.extended(CLOCK_RECOVERY_US + held_us)))
        };
        let trouble = match &planned.fault {
            Fault::RegionCut { region, .. } => is_here(region).then_some((Trouble::Isolated, span)),
            Fault::Partition { left, .. } => self.is_divided(left, None).then_some(split),
            Fault::Bridge { node, left } => self.is_divided(left, Some(*node)).then_some(split),
            Fault::OneWay { from, to } | Fault::Clog { from, to } => (has(from) && has(to)).then_some(split),
            // Retransmissions can silence a link for longer than a lease.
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
            // An orderly shutdown starts before the node reports it.
            Fault::RollingRestart | Fault::NodesMoved { .. } => Some((Trouble::Busy, span)),
            _ => None,
        };
        self.troubles.extend(trouble);
        if let Fault::AddNode { region } | Fault::RegionLost { region } = &planned.fault {
            self.has_grown |= is_here(region);
        }
    }

    /// Whether a network partition has nodes of this region on both sides. Added nodes are on the right.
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
        // The set of impaired nodes changes only where a trouble starts or ends.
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
            if has_outage && impaired.len() >= copies {
                exempt.push(Span { from_us, until_us });
            }
        }
        exempt
    }
}

/// The faults that took effect, in the order in which they started.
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

/// When each node was out of service.
fn node_spans(events: &[(u64, Happening)]) -> Vec<(NodeId, Trouble, Span)> {
    let mut spans = Vec::new();
    // When each current outage started, and how long the node may be behind afterward.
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
            // A rolling restart moves on as soon as a node is ready, so an orderly restart gets no allowance.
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
