//! Tracks the faults of all nodes and the network, to determine which writes a node may have lost and whether
//! its clock may be wrong.

use std::collections::{BTreeMap, BTreeSet};

use super::node_history::{Node, Setback, Span};
use crate::plan::{Fault, FaultClass, Level, NodeId, Plan};
use crate::record::{Happening, LostDisk, NodeState, Phase};

/// The time that a healthy node may need to persist a write, in addition to the sync interval.
const SYNC_SLACK_US: u64 = 250_000;

/// How long links may take to reconnect after a node starts or a network fault ends.
const RELINK_US: u64 = 10_000_000;

/// How long a node's clock may remain wrong after a clock fault ends.
const SETTLE_US: u64 = 10_000_000;

/// How a node stored a write, which determines when the write must have reached its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Custody {
    /// The node acknowledged the write as synced to disk.
    Synced,
    /// The write is in the node's log, and reaches the disk with the next sync.
    Logged,
    /// The write may have arrived as part of a whole record from a peer, which reaches the disk only with the
    /// next checkpoint.
    Taken,
}

/// The history of every node and of the network between the nodes.
#[derive(Debug)]
pub(crate) struct Nodes {
    plan: Plan,
    nodes: BTreeMap<NodeId, Node>,
    network_faults: BTreeSet<usize>,
    calm_since_us: u64,
    /// The time at which a network fault last ended.
    healed_us: Option<u64>,
    /// The period of each fault that can disrupt links within a region, by the fault's index in the plan.
    local_network_faults: BTreeMap<usize, Span>,
    is_layout_changed: bool,
    /// The time at which each disk backup was taken, by the fault's index in the plan.
    backups_us: BTreeMap<usize, u64>,
}

impl Nodes {
    pub(super) fn new(plan: &Plan) -> Self {
        let node = |region| Node { region: Some(region), state: Some(NodeState::Up), ..Node::default() };
        let nodes = plan.shape.placed().map(|(id, region)| (id, node(region))).collect();
        Self {
            plan: plan.clone(),
            nodes,
            network_faults: BTreeSet::new(),
            calm_since_us: 0,
            healed_us: None,
            local_network_faults: BTreeMap::new(),
            is_layout_changed: false,
            backups_us: BTreeMap::new(),
        }
    }

    pub(super) fn learn(&mut self, at_us: u64, happening: &Happening) {
        match happening {
            Happening::Node { node, state } => self.node(*node).changes(at_us, *state),
            Happening::DiskLost { node, lost } => {
                let setback = match lost {
                    LostDisk::Unsynced => Setback::Unsynced,
                    LostDisk::Record | LostDisk::All => Setback::Any,
                    LostDisk::SinceBackup { fault } => {
                        Setback::Since(self.backups_us.get(fault).copied().unwrap_or_default())
                    }
                };
                self.node(*node).setbacks.push((at_us, setback));
            }
            Happening::HandedOver { node } => {
                let node = self.node(*node);
                node.handed_over_us.push(at_us);
                node.setbacks.push((at_us, Setback::Any));
            }
            Happening::FaultBegan { fault, class } => self.begins(at_us, *fault, *class),
            Happening::FaultEnded { fault, class } => self.ends(at_us, *fault, *class),
            Happening::Phase(Phase::Heal) if self.plan.level == Level::Core => self.sets_clocks(at_us),
            _ => {}
        }
    }

    fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.entry(node).or_default()
    }

    fn begins(&mut self, at_us: u64, number: usize, class: FaultClass) {
        if is_of_network(class) {
            self.network_faults.insert(number);
        }
        self.is_layout_changed |= changes_layout(class);
        let Some(planned) = self.plan.faults.get(number).cloned() else { return };
        let span = Span { from_us: at_us, until_us: None };
        if is_of_network(class) && class != FaultClass::RegionCut {
            self.local_network_faults.insert(number, span);
        }
        match planned.fault {
            Fault::FailedSync { node } | Fault::DiskFull { node } | Fault::DiskError { node } => {
                let node = self.node(node);
                node.setbacks.push((at_us, Setback::Unsynced));
                node.bad_disk.push(span);
            }
            Fault::SlowDisk { node, by_ms } => self.node(node).slow.push((span, by_ms * 1_000)),
            Fault::ClockDrift { node, .. }
            | Fault::ClockStep { node, .. }
            | Fault::BootClockBack { node, .. } => {
                self.node(node).clock_faults.insert(number, span);
            }
            Fault::BackupRestored { .. } | Fault::OldSnapshot { .. } => {
                self.backups_us.insert(number, at_us);
            }
            // The data on these disks no longer counts as durable. A fenced node keeps its disk, but nothing
            // reads it again.
            Fault::ClonedDisk { node }
            | Fault::WipedNode { node }
            | Fault::ReplaceNode { node }
            | Fault::BitFlip { node } => {
                self.node(node).setbacks.push((at_us, Setback::Any));
            }
            Fault::RegionLost { region } => {
                let of_region = |node: &&mut Node| node.region == Some(region.into());
                let lost = self.nodes.values_mut().filter(of_region);
                lost.for_each(|node| node.setbacks.push((at_us, Setback::Any)));
            }
            _ => {}
        }
    }

    fn ends(&mut self, at_us: u64, number: usize, class: FaultClass) {
        self.local_network_faults.entry(number).and_modify(|span| span.until_us = Some(at_us));
        if self.network_faults.remove(&number) {
            self.healed_us = Some(at_us);
            if self.network_faults.is_empty() {
                self.calm_since_us = at_us;
            }
        }
        // At the core level, a clock keeps its accumulated drift until the heal phase.
        let is_set_right = class != FaultClass::ClockDrift || self.plan.level == Level::Full;
        for node in self.nodes.values_mut() {
            if is_set_right && let Some(span) = node.clock_faults.get_mut(&number) {
                span.until_us = Some(at_us);
            }
        }
        let slow = match self.plan.faults.get(number).map(|planned| &planned.fault) {
            Some(Fault::SlowDisk { node, .. }) => self.nodes.get_mut(node),
            _ => None,
        };
        if let Some((span, _)) = slow.and_then(|node| node.slow.last_mut()) {
            span.until_us = Some(at_us);
        }
    }

    /// Ends all clock faults that are still active at `at_us`.
    fn sets_clocks(&mut self, at_us: u64) {
        let spans = self.nodes.values_mut().flat_map(|node| node.clock_faults.values_mut());
        spans.filter(|span| span.until_us.is_none()).for_each(|span| span.until_us = Some(at_us));
    }

    /// Returns the index of a node's region, or `None` for a node that a fault added.
    pub(crate) fn region(&self, node: NodeId) -> Option<usize> {
        self.nodes.get(&node)?.region
    }

    /// Returns the nodes that may belong to a region. This includes all nodes that faults added, because
    /// their region is unknown.
    pub(crate) fn of_region(&self, region: usize) -> impl Iterator<Item = NodeId> + '_ {
        let may_be = move |node: &Node| node.region.is_none_or(|of| of == region);
        self.nodes.iter().filter(move |(_, node)| may_be(node)).map(|(id, _)| *id)
    }

    /// Returns whether a node is running, whether or not it is ready.
    pub(crate) fn runs(&self, node: NodeId) -> bool {
        let state = self.nodes.get(&node).and_then(|node| node.state);
        matches!(state, Some(NodeState::Up | NodeState::Unready))
    }

    /// Returns the time at which a node was removed from the cluster, unless it has rejoined since.
    pub(crate) fn removed_us(&self, node: NodeId) -> Option<u64> {
        self.nodes.get(&node)?.removed_us
    }

    /// Returns the times at which a node reported that every replica has its data.
    pub(crate) fn handed_over_us(&self, node: NodeId) -> &[u64] {
        self.nodes.get(&node).map(|node| &*node.handed_over_us).unwrap_or_default()
    }

    /// Returns how many times a node started between `from_us` and `until_us`.
    pub(crate) fn restarts(&self, node: NodeId, from_us: u64, until_us: u64) -> usize {
        let starts = self.nodes.get(&node).map(|node| &*node.starts).unwrap_or_default();
        starts.iter().filter(|at_us| (from_us..=until_us).contains(*at_us)).count()
    }

    /// Returns the highest number of times that any one node started between `from_us` and `until_us`.
    pub(crate) fn restarts_of_any(&self, from_us: u64, until_us: u64) -> usize {
        self.nodes.keys().map(|node| self.restarts(*node, from_us, until_us)).max().unwrap_or_default()
    }

    /// Returns whether a fault has changed the membership, so that partitions may have moved between nodes.
    pub(crate) fn is_layout_changed(&self) -> bool {
        self.is_layout_changed
    }

    /// Returns how long the network has been free of faults at `at_us`, or 0 during a network fault.
    pub(crate) fn calm_us(&self, at_us: u64) -> u64 {
        if self.network_faults.is_empty() { at_us.saturating_sub(self.calm_since_us) } else { 0 }
    }

    /// Returns whether every active network fault isolates a whole region, and links had time to reconnect
    /// from earlier faults before `from_us`.
    pub(crate) fn is_cut_by_region_alone(&self, from_us: u64) -> bool {
        let class = |number: &usize| self.plan.faults.get(*number).map(|planned| planned.fault.class());
        self.healed_us.is_none_or(|healed_us| healed_us + RELINK_US < from_us)
            && self.network_faults.iter().all(|number| class(number) == Some(FaultClass::RegionCut))
    }

    /// Returns whether the links within every region were free of faults between `from_us` and `until_us`.
    pub(crate) fn are_regions_connected(&self, from_us: u64, until_us: u64) -> bool {
        !self.local_network_faults.values().any(|span| span.touches(from_us, until_us, 0))
    }

    /// Returns whether a node's disk was slow or rejected writes between `from_us` and `until_us`.
    pub(crate) fn has_disk_trouble(&self, node: NodeId, from_us: u64, until_us: u64) -> bool {
        self.nodes.get(&node).is_some_and(|node| {
            let mut spans = node.bad_disk.iter().chain(node.slow.iter().map(|(span, _)| span));
            spans.any(|span| span.touches(from_us, until_us, 0))
        })
    }

    /// Returns whether a node has been running since `from_us`, without a restart or pause.
    pub(crate) fn has_run_since(&self, node: NodeId, from_us: u64) -> bool {
        let was_paused = |node: &Node| node.pauses.iter().any(|span| span.touches(from_us, u64::MAX, 0));
        self.runs(node) && self.up_since_us(node) <= from_us && !self.nodes.get(&node).is_some_and(was_paused)
    }

    /// Returns whether no network fault is currently active.
    pub(crate) fn is_network_whole(&self) -> bool {
        self.network_faults.is_empty()
    }

    /// Returns the nodes that must respond promptly between `from_us` and `until_us`. These nodes are ready,
    /// and had no recent restart, pause, disk fault or clock fault.
    pub(crate) fn answering(&self, from_us: u64, until_us: u64) -> impl Iterator<Item = NodeId> + '_ {
        let answers = move |(id, node): &(&NodeId, &Node)| {
            let runs = node.state == Some(NodeState::Up)
                && (node.starts.is_empty() || node.up_since_us + RELINK_US < from_us);
            let mut held_up =
                node.pauses.iter().chain(&node.bad_disk).chain(node.slow.iter().map(|(span, _)| span));
            runs && !held_up.any(|span| span.touches(from_us, until_us, RELINK_US))
                && !self.has_clock_trouble(**id, from_us, until_us)
        };
        self.nodes.iter().filter(answers).map(|(id, _)| *id)
    }

    /// Returns the time at which a node last started.
    pub(crate) fn up_since_us(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |node| node.up_since_us)
    }

    /// Returns the number of running nodes with a healthy clock at `at_us`, and the total number of nodes.
    pub(crate) fn sound_clocks(&self, at_us: u64) -> (usize, usize) {
        let is_sound = |id: &&NodeId| self.runs(**id) && !self.has_clock_trouble(**id, at_us, at_us);
        (self.nodes.keys().filter(is_sound).count(), self.nodes.len())
    }

    /// Returns whether a fault may have affected a node's clock between `from_us` and `until_us`.
    pub(crate) fn has_clock_trouble(&self, node: NodeId, from_us: u64, until_us: u64) -> bool {
        let touches = |span: &Span| span.touches(from_us, until_us, SETTLE_US);
        self.nodes.get(&node).is_some_and(|node| node.clock_faults.values().any(touches))
    }

    /// Returns whether a fault may have affected any node's clock up to `until_us`.
    pub(crate) fn has_any_clock_trouble(&self, until_us: u64) -> bool {
        self.nodes.keys().any(|node| self.has_clock_trouble(*node, 0, until_us))
    }

    /// Returns the clock step that is active on a node at `at_us`: its size in milliseconds and its start
    /// time in microseconds.
    ///
    /// Returns `None` if the node has had any other clock fault, because the total offset is then unknown.
    pub(crate) fn clock_step(&self, node: NodeId, at_us: u64) -> Option<(i64, u64)> {
        let faults = &self.nodes.get(&node)?.clock_faults;
        let (number, span) = faults.iter().rfind(|(_, span)| span.touches(at_us, at_us, 0))?;
        match self.plan.faults.get(*number)?.fault {
            Fault::ClockStep { by_ms, .. } if faults.len() == 1 => Some((by_ms, span.from_us)),
            _ => None,
        }
    }

    /// Returns whether a node must still have a write at `until_us`, given that it applied the write between
    /// `from_us` and `applied_us`.
    pub(crate) fn keeps(
        &self,
        node: NodeId,
        custody: Custody,
        (from_us, made_us): (u64, u64),
        until_us: u64,
    ) -> bool {
        let Some(node) = self.nodes.get(&node) else { return true };
        let is_on_disk = |at_us: u64| match custody {
            Custody::Synced => true,
            Custody::Logged => node.is_synced(made_us, at_us, self.sync_us()),
            Custody::Taken => node.is_synced(made_us, at_us, self.sync_us() + self.checkpoint_us()),
        };
        // Start at `from_us`, because the node may have applied the write and then lost it before the
        // response was recorded.
        let mut meanwhile = node.setbacks.iter().filter(|(at_us, _)| (from_us..=until_us).contains(at_us));
        meanwhile.all(|(at_us, setback)| match setback {
            Setback::Unsynced => is_on_disk(*at_us),
            Setback::Any => false,
            Setback::Since(backup_us) => made_us < *backup_us && is_on_disk(*backup_us),
        })
    }

    /// Returns the maximum time that a healthy node takes to checkpoint a record that is only in memory.
    fn checkpoint_us(&self) -> u64 {
        2_000_000 + 2_000 * self.plan.shape.checkpoint_interval_ms
    }

    /// Returns the maximum time that a healthy node takes to sync a write to disk.
    pub(crate) fn sync_us(&self) -> u64 {
        let shape = &self.plan.shape;
        1_000 * shape.sync_interval_ms + 4 * shape.sync_us.us_max + SYNC_SLACK_US
    }
}

fn is_of_network(class: FaultClass) -> bool {
    use FaultClass::{
        Bridge, Clog, Delay, Duplicate, Loss, OneWay, Overload, Partition, RegionCut, Reorder, Reset,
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
    )
}

fn changes_layout(class: FaultClass) -> bool {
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
