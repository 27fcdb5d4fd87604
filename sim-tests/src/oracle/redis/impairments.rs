//! Translates faults into their effects on the nodes and links of one region.
//!
//! An impairment starts with a fault or a stopped process. A node cannot excuse itself by reporting that it is not
//! ready: that only prolongs its recovery from a fault.

use super::END_OF_TIME;
use super::clocks::ClockError;
use super::time_span::TimeSpan;
use super::timeline::{InjectedFault, Timeline};
use crate::internal::plan::{Fault, NodeId, Plan};
use crate::internal::record::{DiskLoss, NodeState, RunEvent};

/// How long a link may take to reconnect after a network fault ends.
const RECONNECT_DELAY_US_MAX: u64 = 10_000_000;
/// How long a node counts as impaired after any other fault, even if it seems ready. This exceeds the interval at
/// which readiness is polled.
const RECOVERY_US: u64 = 3_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Impairment {
    /// At least one of the two nodes cannot reach the other.
    CutLink(NodeId, NodeId),
    /// The connections between the two nodes were reset.
    ResetLink(NodeId, NodeId),
    /// The node is down or paused, or its disk has failed.
    Stopped(NodeId),
    /// The node has lost writes, and may not have fetched them again.
    LostWrites(NodeId),
    /// Those writes include some that it had synced.
    LostSyncedWrites(NodeId),
    /// The node is slow or draining, or its clock is wrong.
    Degraded(NodeId),
    /// The node is joining or leaving, so its neighbors may not count it as a member.
    ChangingMembership(NodeId),
    /// Any of the region's nodes may be slow.
    RegionWide,
}

impl Impairment {
    pub(super) fn affects(self, node: NodeId) -> bool {
        match self {
            Self::CutLink(a, b) | Self::ResetLink(a, b) => a == node || b == node,
            Self::Stopped(a)
            | Self::LostWrites(a)
            | Self::LostSyncedWrites(a)
            | Self::Degraded(a)
            | Self::ChangingMembership(a) => a == node,
            Self::RegionWide => true,
        }
    }
}

/// The members and impairments of a region over time.
pub(super) struct RegionHistory {
    pub(super) members: Vec<(NodeId, TimeSpan)>,
    /// Each period includes the recovery.
    pub(super) impairments: Vec<(Impairment, TimeSpan)>,
    /// The impairments that certainly keep a node or a link from working, each without its recovery.
    pub(super) symptoms: Vec<(Impairment, TimeSpan)>,
}

impl RegionHistory {
    pub(super) fn new(
        plan: &Plan,
        index: usize,
        timeline: &Timeline,
        faults: &[InjectedFault],
        clock_errors: &[ClockError],
    ) -> Self {
        let region =
            Self { members: timeline.members(plan, index), impairments: Vec::new(), symptoms: Vec::new() };
        let mut builder = RegionHistoryBuilder { region, index, timeline, faults };
        for injected in faults {
            builder.add_fault(injected);
        }
        for error in clock_errors {
            builder.add(Impairment::Degraded(error.node), error.span, RECOVERY_US);
        }
        for (at_us, event) in &timeline.events {
            builder.add_node_event(*at_us, event);
        }
        builder.region
    }

    pub(super) fn members_throughout(&self, from_us: u64, until_us: u64) -> Vec<NodeId> {
        self.members
            .iter()
            .filter(|(_, span)| span.covers(from_us, until_us))
            .map(|(node, _)| *node)
            .collect()
    }

    pub(super) fn impairments_during(
        &self,
        from_us: u64,
        until_us: u64,
    ) -> impl Iterator<Item = &(Impairment, TimeSpan)> {
        self.impairments.iter().filter(move |(_, span)| span.overlaps(from_us, until_us))
    }
}

struct RegionHistoryBuilder<'a> {
    region: RegionHistory,
    index: usize,
    timeline: &'a Timeline,
    faults: &'a [InjectedFault],
}

impl RegionHistoryBuilder<'_> {
    fn add_fault(&mut self, injected: &InjectedFault) {
        let span = injected.span;
        match injected.fault {
            Fault::Reset { a, b } if self.has_member(a) && self.has_member(b) => {
                // A reset happens once, whatever its planned duration.
                self.add(
                    Impairment::ResetLink(a, b),
                    TimeSpan { until_us: span.from_us, ..span },
                    RECOVERY_US,
                )
            }
            Fault::Loss { .. } => self.add(Impairment::RegionWide, span, RECOVERY_US),
            Fault::Overload { region } if usize::from(region) == self.index => {
                self.add(Impairment::RegionWide, span, RECOVERY_US)
            }
            Fault::FailedSync { node } | Fault::DiskFull { node } | Fault::DiskError { node } => {
                self.add(Impairment::Stopped(node), span, RECOVERY_US);
                // The node fails only when it next uses its disk.
                if let Some(from_us) = injected.first_effect_us {
                    self.add(Impairment::LostWrites(node), TimeSpan { from_us, ..span }, RECOVERY_US);
                }
            }
            Fault::SlowLink { node, .. } | Fault::SlowDisk { node, .. } => {
                self.add(Impairment::Degraded(node), span, RECOVERY_US);
            }
            Fault::DrainNode { node } => {
                self.add(Impairment::Degraded(node), span, RECOVERY_US);
                // A drain begins only when the Raft leader is reachable.
                let from_us = self.timeline.span_until_state(node, span.from_us, NodeState::Unready).until_us;
                if from_us < span.until_us && self.has_member(node) {
                    self.region.symptoms.push((Impairment::Degraded(node), TimeSpan { from_us, ..span }));
                }
            }
            Fault::RemoveNode { node }
            | Fault::RetireNode { node }
            | Fault::ReplaceNode { node }
            | Fault::RemovedNodeReturns { node }
            | Fault::WipedNode { node } => self.add(Impairment::ChangingMembership(node), span, RECOVERY_US),
            ref fault => self.cut_links(injected.span, |from, to| blocks_traffic(fault, from, to)),
        }
    }

    fn add_node_event(&mut self, at_us: u64, event: &RunEvent) {
        let until_ready =
            |node| TimeSpan { from_us: at_us, until_us: self.timeline.next_ready_us(node, at_us) };
        match *event {
            RunEvent::NodeStateChanged { node, state: NodeState::Paused } => {
                self.add(Impairment::Stopped(node), until_ready(node), RECOVERY_US);
            }
            // A rolling restart continues as soon as a node is ready, so a graceful restart gets no time to recover.
            RunEvent::NodeStateChanged { node, state: NodeState::Down | NodeState::Exited } => {
                self.add(Impairment::Stopped(node), until_ready(node), 0);
            }
            // Readiness is polled, so the process may still be recorded as ready after the request.
            RunEvent::ShutdownRequested { node } => {
                let end_us = |state| self.timeline.span_until_state(node, at_us, state).until_us;
                let until_us = end_us(NodeState::Down).min(end_us(NodeState::Exited));
                self.add(Impairment::Stopped(node), TimeSpan { from_us: at_us, until_us }, 0);
            }
            // A corrupt record is repaired only once something reads it.
            RunEvent::DiskDataLost { node, loss: DiskLoss::OneRecord } => {
                let span = TimeSpan { from_us: at_us, until_us: END_OF_TIME.at_us };
                self.add(Impairment::LostWrites(node), span, 0);
                self.add(Impairment::LostSyncedWrites(node), span, 0);
            }
            RunEvent::DiskDataLost { node, loss } => {
                self.add(Impairment::LostWrites(node), until_ready(node), RECOVERY_US);
                if loss != DiskLoss::UnsyncedWrites {
                    self.add(Impairment::LostSyncedWrites(node), until_ready(node), RECOVERY_US);
                }
            }
            RunEvent::TimeSkipped { .. } => {
                self.add(Impairment::RegionWide, TimeSpan { from_us: at_us, until_us: at_us }, RECOVERY_US)
            }
            RunEvent::NodeAdded { node, .. } => {
                self.add(Impairment::ChangingMembership(node), until_ready(node), RECOVERY_US);
                if let Some(span) = self.isolation_from(at_us) {
                    self.add(Impairment::ChangingMembership(node), span, RECONNECT_DELAY_US_MAX);
                    self.cut_links(span, |from, _| from == node);
                }
                if let Some(span) = self.two_node_split_from(at_us) {
                    self.add(Impairment::ChangingMembership(node), span, RECONNECT_DELAY_US_MAX);
                }
            }
            _ => {}
        }
    }

    /// Returns how long the region stays isolated from `from_us` on. The fault does not cover a node that is added
    /// then, so it joins, but its neighbors reject it until they reach the Raft leader again.
    fn isolation_from(&self, from_us: u64) -> Option<TimeSpan> {
        outage_from(isolations(self.faults, self.index), from_us)
    }

    /// Returns how long a network partition that has split a region of two nodes lasts from `from_us` on. One of them
    /// cannot reach the Raft majority, so it cannot learn that the region has grown, and keeps serving alone.
    fn two_node_split_from(&self, from_us: u64) -> Option<TimeSpan> {
        let partitions = || self.faults.iter().filter(|it| matches!(it.fault, Fault::Partition { .. }));
        partitions().find_map(|first| {
            let began_us = first.span.from_us;
            let [a, b] = self.region.members_throughout(began_us, began_us)[..] else { return None };
            let splits = partitions().filter(|it| blocks_traffic(&it.fault, a, b)).map(|it| it.span);
            let split = outage_from(splits, began_us)?;
            split.covers(from_us, from_us).then_some(TimeSpan { from_us, ..split })
        })
    }

    fn cut_links(&mut self, span: TimeSpan, is_blocked: impl Fn(NodeId, NodeId) -> bool) {
        let members = self.region.members_throughout(span.from_us, span.from_us);
        for &a in &members {
            for &b in members.iter().filter(|b| a < **b && (is_blocked(a, **b) || is_blocked(**b, a))) {
                self.add(Impairment::CutLink(a, b), span, RECONNECT_DELAY_US_MAX);
            }
        }
    }

    /// Adds an impairment if it affects this region, and prolongs it until its nodes are ready or removed.
    fn add(&mut self, impairment: Impairment, cause: TimeSpan, recovery_us: u64) {
        let span = cause.extended_by(recovery_us);
        let affected = self.region.members.iter().filter(|(node, membership)| {
            impairment.affects(*node) && membership.overlaps(span.from_us, span.until_us)
        });
        let recovered_us = affected.map(|(node, membership)| {
            self.timeline.next_ready_us(*node, span.until_us).min(membership.until_us + RECOVERY_US)
        });
        if let Some(until_us) = recovered_us.max() {
            self.region.impairments.push((impairment, TimeSpan { until_us, ..span }));
            if !matches!(
                impairment,
                Impairment::LostWrites(_) | Impairment::LostSyncedWrites(_) | Impairment::Degraded(_)
            ) {
                // A removed node never recovers, but it stops affecting the region.
                self.region
                    .symptoms
                    .push((impairment, TimeSpan { until_us: cause.until_us.min(until_us), ..cause }));
            }
        }
    }

    fn has_member(&self, node: NodeId) -> bool {
        self.region.members.iter().any(|(member, _)| *member == node)
    }
}

/// Joins the span that contains `from_us` with the later ones that leave no time to reconnect. `spans` must be ordered
/// by their start.
fn outage_from(mut spans: impl Iterator<Item = TimeSpan>, from_us: u64) -> Option<TimeSpan> {
    let first = spans.find(|span| span.covers(from_us, from_us))?;
    let until_us = spans.fold(first.until_us, |until_us, span| {
        if span.from_us <= until_us + RECONNECT_DELAY_US_MAX { until_us.max(span.until_us) } else { until_us }
    });
    Some(TimeSpan { from_us, until_us })
}

/// Returns whether `fault` keeps `from` from reaching `to`, a node of the same region.
pub(super) fn blocks_traffic(fault: &Fault, from: NodeId, to: NodeId) -> bool {
    match fault {
        Fault::Partition { left, .. } => left.contains(&from) != left.contains(&to),
        Fault::Bridge { node, left } => {
            left.contains(&from) != left.contains(&to) && ![from, to].contains(node)
        }
        Fault::OneWay { from: a, to: b } | Fault::Clog { from: a, to: b } => (*a, *b) == (from, to),
        Fault::BlockedPort { node } => *node == to,
        _ => false,
    }
}

/// Returns the periods in which a region was partitioned from all others, ordered by their start.
pub(super) fn isolations(faults: &[InjectedFault], index: usize) -> impl Iterator<Item = TimeSpan> {
    faults.iter().filter_map(move |injected| match injected.fault {
        Fault::RegionCut { region, .. } if usize::from(region) == index => Some(injected.span),
        _ => None,
    })
}
