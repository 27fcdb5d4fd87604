//! The exceptions to the rules that a region behaves like one Redis server, detects retries and finds its sessions.
//!
//! Each follows from `docs/reference/guarantees.md`. Under all other faults, a node may reject a command, but must
//! not return a wrong reply.

use std::collections::BTreeSet;

use super::impairments::{Impairment, RegionHistory};
use super::time_span::TimeSpan;
use crate::internal::plan::{MinorityPolicy, NodeId, SimClusterConfig};

/// Returns the periods in which an exception applies to `region`. `loss` is the impairment that destroys a write.
pub(super) fn exempt_periods(
    region: &RegionHistory,
    shape: &SimClusterConfig,
    loss: fn(NodeId) -> Impairment,
) -> Vec<TimeSpan> {
    let mut periods = stable_periods(region);
    periods.retain(|period| RegionState::new(region, shape, *period).is_exempt(loss));
    periods
}

/// Exception 5: the region may have been split during `span`, or all replicas that knew an idempotency key may have
/// been evicted or restarted.
pub(super) fn may_miss_retry(region: &RegionHistory, shape: &SimClusterConfig, span: TimeSpan) -> bool {
    let mut impaired = BTreeSet::new();
    states_during(region, shape, span).any(|state| {
        impaired.extend(state.members.iter().copied().filter(|node| state.is_impaired(*node)));
        state.may_have_split_brain() || impaired.len() >= state.replica_count()
    })
}

/// Exceptions 3 and 5: at some time during `span`, the region may have depended on a single copy of a session ID.
pub(super) fn may_lack_second_copy(region: &RegionHistory, shape: &SimClusterConfig, span: TimeSpan) -> bool {
    states_during(region, shape, span)
        .any(|state| state.may_minority_serve() || state.replica_count() < 2 || state.has_several_faults())
}

fn states_during<'a>(
    region: &RegionHistory,
    shape: &'a SimClusterConfig,
    span: TimeSpan,
) -> impl Iterator<Item = RegionState<'a>> {
    let periods =
        stable_periods(region).into_iter().filter(move |it| it.overlaps(span.from_us, span.until_us));
    periods.map(move |period| RegionState::new(region, shape, period))
}

/// Divides the run at every change of the region's members or impairments.
fn stable_periods(region: &RegionHistory) -> Vec<TimeSpan> {
    let spans =
        region.impairments.iter().map(|(_, span)| span).chain(region.members.iter().map(|(_, span)| span));
    let bounds: BTreeSet<u64> = spans.flat_map(|span| [span.from_us, span.until_us]).collect();
    bounds
        .iter()
        .zip(bounds.iter().skip(1))
        .map(|(&from_us, &until_us)| TimeSpan { from_us, until_us })
        .collect()
}

/// A region during a period in which its members and impairments do not change.
struct RegionState<'a> {
    shape: &'a SimClusterConfig,
    members: Vec<NodeId>,
    impairments: Vec<Impairment>,
}

impl<'a> RegionState<'a> {
    fn new(
        region: &RegionHistory,
        shape: &'a SimClusterConfig,
        TimeSpan { from_us, until_us }: TimeSpan,
    ) -> Self {
        let active = region.impairments.iter().filter(|(_, span)| span.covers(from_us, until_us));
        Self {
            shape,
            members: region.members_throughout(from_us, until_us),
            impairments: active.map(|(impairment, _)| *impairment).collect(),
        }
    }

    fn is_exempt(&self, loss: fn(NodeId) -> Impairment) -> bool {
        self.may_have_split_brain()
            || self.may_have_lost_every_copy(loss)
            || self.may_serve_without_current_replica()
    }

    /// Exception 5: a minority that is allowed to serve is partitioned from a node of its region.
    fn may_have_split_brain(&self) -> bool {
        let is_partitioned_minority = |node: NodeId| {
            let is_cut = |other: NodeId| self.has(Impairment::CutLink(node.min(other), node.max(other)));
            let reachable = self.count(|other| other == node || !is_cut(other) && !self.is_faulty(other));
            self.count(is_cut) > 0 && reachable < self.majority()
        };
        self.may_minority_serve() && self.count(is_partitioned_minority) > 0
    }

    /// Exception 3: every node that had an acknowledged write may have crashed.
    fn may_have_lost_every_copy(&self, loss: fn(NodeId) -> Impairment) -> bool {
        let crashed = self.count(|node| self.has(loss(node)));
        let left_out = (self.impaired_count() - crashed).min(self.dispensable_count());
        crashed > 0 && crashed + left_out >= self.replica_count()
    }

    /// Exception 5: a region that lets a minority serve continues although every replica of a partition is impaired. The
    /// replica that then serves, possibly in another region, has only the writes that have arrived there.
    fn may_serve_without_current_replica(&self) -> bool {
        let replicas = self.replica_count();
        let may_leave_out_all = replicas <= self.dispensable_count();
        let has_stopped_node = self.count(|node| self.has(Impairment::Stopped(node))) > 0;
        self.may_minority_serve()
            && self.impaired_count() >= replicas
            && (may_leave_out_all || has_stopped_node)
    }

    fn may_minority_serve(&self) -> bool {
        self.shape.minority == MinorityPolicy::Serve
            || self.count(|node| !self.has(Impairment::ChangingMembership(node))) < 3
    }

    /// Returns how many nodes the region may serve without.
    fn dispensable_count(&self) -> usize {
        self.members.len().saturating_sub(if self.may_minority_serve() { 1 } else { self.majority() })
    }

    fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// The oracle does not know the layout, so any group of this size may be the replicas of a partition.
    fn replica_count(&self) -> usize {
        self.members.len().min(self.shape.replicas_per_region as usize)
    }

    /// Returns whether no single bad node explains all impairments.
    fn has_several_faults(&self) -> bool {
        self.has(Impairment::RegionWide)
            || self.count(|node| self.impairments.iter().all(|impairment| impairment.affects(node))) == 0
    }

    fn impaired_count(&self) -> usize {
        self.count(|node| self.is_impaired(node))
    }

    fn is_impaired(&self, node: NodeId) -> bool {
        let impairs = |impairment: &Impairment| match *impairment {
            Impairment::CutLink(a, b) if a == node || b == node => {
                !self.is_shut_out(if a == node { b } else { a })
            }
            _ => impairment.affects(node),
        };
        self.is_shut_out(node) || self.impairments.iter().any(impairs)
    }

    /// Returns whether a node is cut from all others and may not serve alone. It then cannot make the region leave them out.
    fn is_shut_out(&self, node: NodeId) -> bool {
        let is_cut = |other: NodeId| self.has(Impairment::CutLink(node.min(other), node.max(other)));
        !self.may_minority_serve() && self.count(|other| other != node && !is_cut(other)) == 0
    }

    fn is_faulty(&self, node: NodeId) -> bool {
        [Impairment::Stopped, Impairment::Degraded, Impairment::ChangingMembership]
            .iter()
            .any(|of| self.has(of(node)))
    }

    fn has(&self, impairment: Impairment) -> bool {
        self.impairments.contains(&impairment)
    }

    fn count(&self, predicate: impl Fn(NodeId) -> bool) -> usize {
        self.members.iter().filter(|node| predicate(**node)).count()
    }
}
