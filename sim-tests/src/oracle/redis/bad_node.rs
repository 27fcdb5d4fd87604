//! Determines when a region has exactly one bad node, and what G7 then requires of each node.

use std::collections::BTreeSet;

use super::ClusterHealthHistory;
use super::clocks::overlapping_shifts_ms;
use super::impairments::{Impairment, RegionHistory, blocks_traffic};
use super::time_span::TimeSpan;
use super::timeline::InjectedFault;
use crate::internal::plan::{Fault, FaultClass, MinorityPolicy, NodeId};

/// How long one bad node may disturb its region.
const FAILOVER_US_MAX: u64 = 2_000_000;
/// A node with this much added latency is certainly bad. The region may tolerate or exclude a faster one.
const INTOLERABLE_LATENCY_MS: u64 = 300;

impl ClusterHealthHistory {
    /// Returns whether `node` had to serve from `from_us` to `until_us`, although one of its neighbors was bad.
    pub(crate) fn must_serve_despite_bad_neighbor(&self, node: NodeId, from_us: u64, until_us: u64) -> bool {
        // With one replica, the bad node has the region's only copy of some keys.
        self.shape.replicas_per_region > 1
            && self.sole_bad_node_candidates(node, from_us, until_us).is_some_and(|bad| !bad.contains(&node))
    }

    /// Returns whether a node went bad while the other replicas of some partition may have been absent. They cannot catch
    /// up without it, so Redis commands on that partition must fail instead of returning outdated values.
    pub(crate) fn may_lack_current_replica(&self, node: NodeId, from_us: u64, until_us: u64) -> bool {
        let Some(region) = self.region_of(node) else { return false };
        let members = region.members_throughout(from_us, until_us);
        let replicas = self.shape.replicas_per_region as usize;
        let is_impaired_at = |member: NodeId, at_us: u64| {
            region.impairments_during(at_us, at_us + 1).any(|(impairment, _)| impairment.affects(member))
        };
        // With more replicas, any two majorities share one.
        self.shape.minority == MinorityPolicy::Stop
            && replicas <= 2 * (members.len().saturating_sub(1) / 2)
            && region.impairments_during(from_us, until_us).any(|(impairment, span)| {
                let absent = members
                    .iter()
                    .filter(|member| !impairment.affects(**member) && is_impaired_at(**member, span.from_us));
                absent.count() + 1 >= replicas
            })
    }

    /// Returns the fault, if any, because of which `node` must not report ready from `from_us` to `until_us`.
    pub(crate) fn fault_forbidding_readiness(
        &self,
        node: NodeId,
        from_us: u64,
        until_us: u64,
    ) -> Option<FaultClass> {
        self.sole_bad_node_candidates(node, from_us, until_us).filter(|bad| *bad == [node])?;
        let forbids_readiness = |injected: &&InjectedFault| {
            injected.span.covers(from_us, until_us)
                && injected.first_effect_us.is_some_and(|effect_us| effect_us + FAILOVER_US_MAX <= from_us)
                && self.is_intolerable(injected, node)
                && !(matches!(injected.fault, Fault::SlowLink { .. })
                    && self.may_serve_alone(node, from_us, until_us))
        };
        self.faults.iter().find(forbids_readiness).map(|injected| injected.fault.class())
    }

    /// Exception 5: an isolated node that may serve does so until it has reconnected, which takes several round trips.
    fn may_serve_alone(&self, node: NodeId, from_us: u64, until_us: u64) -> bool {
        let Some(region) = self.region_of(node) else { return false };
        let is_cut_from = |other: NodeId| {
            let link = Impairment::CutLink(node.min(other), node.max(other));
            region.impairments_during(from_us, until_us).any(|(impairment, _)| *impairment == link)
        };
        self.shape.minority == MinorityPolicy::Serve
            && region
                .members_throughout(from_us, until_us)
                .into_iter()
                .all(|other| other == node || is_cut_from(other))
    }

    /// Returns the nodes that could each explain all impairments in the region of `node`: one node, or both ends of
    /// a link. Returns `None` if G7 does not apply, or if the region still has time to fail over.
    fn sole_bad_node_candidates(&self, node: NodeId, from_us: u64, until_us: u64) -> Option<Vec<NodeId>> {
        let region = self.region_of(node)?;
        let mut candidates = region.members_throughout(from_us, until_us);
        let member_count = candidates.len();
        if member_count < 3 || !candidates.contains(&node) || self.had_several_wrong_clocks(from_us, until_us)
        {
            return None;
        }
        for (impairment, span) in region.impairments_during(from_us, until_us) {
            if *impairment == Impairment::RegionWide || from_us < span.from_us + FAILOVER_US_MAX {
                return None;
            }
            candidates.retain(|candidate| impairment.affects(*candidate));
        }
        let is_explained = (1..member_count).contains(&candidates.len());
        is_explained.then(|| self.ends_of_ambiguous_link(region, from_us, until_us).unwrap_or(candidates))
    }

    /// One end of a failed link must leave. Returns both, unless another fault shows which one is bad. A fault that
    /// is over does not, nor does one that the region may tolerate, such as a slightly slower disk.
    fn ends_of_ambiguous_link(
        &self,
        region: &RegionHistory,
        from_us: u64,
        until_us: u64,
    ) -> Option<Vec<NodeId>> {
        let is_established =
            |span: &TimeSpan| span.overlaps(from_us, until_us) && span.from_us + FAILOVER_US_MAX <= from_us;
        let mut evidence: Vec<_> = region.symptoms.iter().filter(|(_, span)| is_established(span)).collect();
        if evidence.is_empty() {
            // The end that left during the latest cut is still returning.
            let is_reconnecting =
                |link| region.impairments_during(from_us, until_us).any(|(other, _)| other == link);
            evidence.extend(region.symptoms.iter().filter(|(link, span)| {
                matches!(link, Impairment::CutLink(..)) && span.from_us <= from_us && is_reconnecting(link)
            }));
            let latest_us = evidence.iter().map(|(_, span)| span.until_us).max();
            evidence.retain(|(_, span)| Some(span.until_us) == latest_us);
        }
        let mut ends = region.members_throughout(from_us, until_us);
        ends.retain(|end| {
            evidence.iter().all(|(impairment, _)| impairment.affects(*end))
                && !self.faults.iter().any(|it| is_established(&it.span) && self.is_intolerable(it, *end))
        });
        (!evidence.is_empty() && ends.len() == 2).then_some(ends)
    }

    /// Nodes compare their clocks across regions, so a wrong clock anywhere counts as a bad node.
    pub(super) fn had_several_wrong_clocks(&self, from_us: u64, until_us: u64) -> bool {
        let errors = self.clock_errors.iter();
        let active =
            errors.filter(|error| error.span.extended_by(FAILOVER_US_MAX).overlaps(from_us, until_us));
        active.map(|error| error.node).collect::<BTreeSet<_>>().len() > 1
    }

    fn is_intolerable(&self, injected: &InjectedFault, node: NodeId) -> bool {
        let is_target = injected.fault.target_node() == Some(node);
        match injected.fault {
            Fault::FailedSync { .. }
            | Fault::DiskFull { .. }
            | Fault::DiskError { .. }
            | Fault::BlockedPort { .. } => is_target,
            Fault::SlowLink { by_ms, .. } => is_target && by_ms >= INTOLERABLE_LATENCY_MS,
            // Another fault on the same clock may cancel the step.
            Fault::ClockStep { by_ms, .. } => {
                is_target
                    && by_ms.unsigned_abs() > 3 * self.shape.clock_offset_ms_max
                    && overlapping_shifts_ms(&self.faults, node, injected.span).count() == 1
            }
            ref fault => {
                let mut members = self.region_of(node).into_iter().flat_map(|region| &region.members);
                self.shape.minority == MinorityPolicy::Stop
                    && members.all(|(other, _)| *other == node || blocks_traffic(fault, *other, node))
            }
        }
    }
}
