//! Determines which guarantees applied to a region at a given time.

use super::RedisOperation;
use super::clocks::{ClockError, clock_errors};
use super::exemptions::{exempt_periods, may_lack_second_copy, may_miss_retry};
use super::impairments::{Impairment, RegionHistory, isolations};
use super::time_span::TimeSpan;
use super::timeline::{InjectedFault, Timeline};
use crate::internal::plan::redis::KeyKind;
use crate::internal::plan::{FaultClass, NodeId, Plan, SimClusterConfig};

/// How long timestamps may still reflect a wrong clock after it is corrected, beyond the time that it was ahead.
const CLOCK_RECOVERY_US_MAX: u64 = 2_000_000;
/// A margin for the limited resolution of simulated time.
const TIME_RESOLUTION_US: u64 = 20_000;

/// The faults of a run, and their effects on each region.
pub(crate) struct ClusterHealthHistory {
    pub(super) shape: SimClusterConfig,
    pub(super) faults: Vec<InjectedFault>,
    pub(super) clock_errors: Vec<ClockError>,
    regions: Vec<RegionHistory>,
    /// For each region, the periods in which it is not required to behave like a single Redis server.
    exempt_periods: Vec<Vec<TimeSpan>>,
    /// The same for keys whose writes are `SYNCED`.
    synced_exempt_periods: Vec<Vec<TimeSpan>>,
}

impl ClusterHealthHistory {
    pub(super) fn new(plan: &Plan, timeline: &Timeline) -> Self {
        let shape = plan.shape.clone();
        let faults = timeline.faults(plan);
        let clock_errors = clock_errors(&shape, &faults);
        let regions: Vec<_> = (0..shape.regions.len())
            .map(|index| RegionHistory::new(plan, index, timeline, &faults, &clock_errors))
            .collect();
        let periods = |loss: fn(NodeId) -> Impairment| {
            regions.iter().map(|region| exempt_periods(region, &shape, loss)).collect()
        };
        let exempt_periods = periods(Impairment::LostWrites);
        let synced_exempt_periods = periods(Impairment::LostSyncedWrites);
        Self { shape, faults, clock_errors, regions, exempt_periods, synced_exempt_periods }
    }

    pub(super) fn region_of(&self, node: NodeId) -> Option<&RegionHistory> {
        self.regions.iter().find(|region| region.members.iter().any(|(member, _)| *member == node))
    }

    /// Returns whether one region had to recognize the idempotency key of all attempts from `from_us` to `until_us`.
    /// `nodes` has the node that served each attempt, if it is known.
    pub(crate) fn must_detect_retry(&self, nodes: &[Option<NodeId>], from_us: u64, until_us: u64) -> bool {
        let has_member = |region: &RegionHistory, node| region.members.iter().any(|(it, _)| *it == node);
        let mut candidates = self
            .regions
            .iter()
            .filter(|region| nodes.iter().flatten().all(|node| has_member(region, *node)))
            .peekable();
        candidates.peek().is_some()
            && candidates.all(|region| !may_miss_retry(region, &self.shape, TimeSpan { from_us, until_us }))
            && !self.had_several_wrong_clocks(from_us, until_us)
    }

    /// Returns whether a lookup at `until_us` must reach a copy of an ID that `node` issued after `from_us`, or else
    /// report the node's region as unreachable.
    pub(crate) fn must_find_issued_id(&self, node: NodeId, from_us: u64, until_us: u64) -> bool {
        let span = TimeSpan { from_us, until_us };
        self.region_of(node).is_some_and(|region| !may_lack_second_copy(region, &self.shape, span))
            && !self.had_several_wrong_clocks(from_us, until_us)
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
                (a.request.key.kind, a.request.region_index),
                a.sent_at.at_us.min(b.sent_at.at_us),
                a.acknowledged_at.at_us.max(b.acknowledged_at.at_us),
            )
    }

    /// Returns whether `region` was required to give the same results as a standalone Redis server from
    /// `from_us` to `until_us`, for keys of one kind.
    pub(crate) fn must_match_standalone_redis_during(
        &self,
        (kind, region): (KeyKind, usize),
        from_us: u64,
        until_us: u64,
    ) -> bool {
        let periods =
            if kind == KeyKind::SyncedText { &self.synced_exempt_periods } else { &self.exempt_periods };
        !periods[region].iter().any(|span| span.overlaps(from_us, until_us))
    }

    /// Returns whether an operation's region was healthy while the operation ran. Isolation from other regions
    /// counts as healthy.
    pub(crate) fn was_region_healthy_during(&self, operation: &RedisOperation) -> bool {
        let from_us = operation.sent_at.at_us;
        let until_us = operation.returned_at_us;
        self.regions[operation.request.region_index].impairments_during(from_us, until_us).next().is_none()
            && !self.had_several_wrong_clocks(from_us, until_us)
    }

    /// Returns whether a network partition between regions prevented `later` from seeing `earlier`.
    pub(crate) fn was_partitioned_between(&self, earlier: &RedisOperation, later: &RedisOperation) -> bool {
        let regions = [earlier.request.region_index, later.request.region_index];
        let mut spans = regions.iter().flat_map(|region| isolations(&self.faults, *region));
        regions[0] != regions[1]
            && spans.any(|span| span.covers(earlier.sent_at.at_us, later.acknowledged_at.at_us))
    }

    /// Returns the maximum difference between two clocks from `from_us` to `until_us`.
    pub(crate) fn clock_skew_us_max(&self, from_us: u64, until_us: u64) -> u64 {
        let excess_us = |is_ahead: bool| {
            let errors = self.clock_errors.iter().filter(|error| {
                // A fast clock leaves timestamps in the future.
                let lingers_us = CLOCK_RECOVERY_US_MAX + if is_ahead { error.excess_us } else { 0 };
                error.is_ahead == is_ahead && error.span.extended_by(lingers_us).overlaps(from_us, until_us)
            });
            errors.map(|error| error.excess_us).max().unwrap_or(0)
        };
        self.shape.clock_offset_ms_max * 1_000 + excess_us(true) + excess_us(false) + TIME_RESOLUTION_US
    }

    /// Returns whether `earlier` must have a lower timestamp than `later`, even if neither saw the other.
    pub(crate) fn has_lower_timestamp(&self, earlier: &RedisOperation, later: &RedisOperation) -> bool {
        earlier.acknowledged_at.at_us + self.clock_skew_us_max(0, later.acknowledged_at.at_us)
            < later.sent_at.at_us
    }

    /// Returns the classes of the faults that were active for an operation's whole duration.
    pub(super) fn faults_active_throughout(
        &self,
        operation: &RedisOperation,
    ) -> impl Iterator<Item = FaultClass> {
        let active = self.faults.iter().filter(|injected| {
            injected.span.covers(operation.sent_at.at_us, operation.acknowledged_at.at_us)
        });
        active.map(|injected| injected.fault.class())
    }
}
