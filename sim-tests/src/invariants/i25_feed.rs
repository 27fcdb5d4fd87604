//! I25: the change feed reports every durable attribute write and revocation, or reports that it missed
//! writes. It never reports an attribute write twice.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::internal::plan::{Action, SessionId, SimulationDetailLevel};
use crate::internal::record::{FeedEvent, RecordedSimulationPhase, RunEvent};
use crate::oracle::{Oracle, TrackedRequest};

/// Checks that each region's change feed is complete and has no duplicates, even when its client disconnects
/// and resumes.
///
/// The feed must never report an attribute write twice. By the end of the run, it must have reported every
/// durable attribute write and revocation. A missing event is excused only if the feed later reported a gap
/// in that partition. A feed that delivered no events is checked too.
#[derive(Default)]
pub(crate) struct ChangeFeedInvariant {
    /// The events that each region's feed has reported, by region index.
    feeds_by_region: BTreeMap<usize, FeedHistory>,
    /// The partition of each session, as learned from any region's feed.
    partitions_by_session: BTreeMap<SessionId, u32>,
    has_replica_comparison_started: bool,
}

/// The events that one region's change feed has reported so far.
#[derive(Default)]
struct FeedHistory {
    /// With their partitions, because a retried `Create` can create a second session in the same millisecond.
    reported_writes: BTreeSet<(u32, FeedWriteId)>,
    operation_indexes_seen_in_feed: BTreeSet<usize>,
    revoked_sessions: BTreeSet<SessionId>,
    /// Each of these events stands for one write of a session that an erasure may have ended.
    erased_write_count: usize,
    /// When the change feed last warned its client that some writes were missing from the feed, in
    /// microseconds, for each partition.
    last_gap_report_us_by_partition: BTreeMap<u32, u64>,
}

/// Identifies a write in the change feed by its operation index, replica ID and time in milliseconds. The
/// index alone is not enough, because an operation that was sent to several nodes can cause several writes.
type FeedWriteId = (usize, u32, u64);

impl Invariant for ChangeFeedInvariant {
    fn id(&self) -> &'static str {
        "I25"
    }

    fn check_event(&mut self, at_us: u64, run_event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match run_event {
            RunEvent::FeedEventReceived { region, partition, event } => {
                self.record_feed_event(at_us, *region, *partition, *event, oracle)
            }
            RunEvent::PhaseStarted(phase) => {
                self.has_replica_comparison_started |= *phase == RecordedSimulationPhase::ReplicaComparison;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        if !self.has_replica_comparison_started || oracle.plan().level == SimulationDetailLevel::Core {
            return Ok(());
        }
        for region in 0..oracle.plan().shape.regions.len() {
            let feed = self.feeds_by_region.entry(region).or_default();
            let mut erased_writes = 0..feed.erased_write_count;
            for session in oracle.sessions_with_requests() {
                let gap_us = feed.last_missed_writes_at_us(self.partitions_by_session.get(&session));
                // One event accounts for a request and its retries.
                let mut checked = BTreeSet::new();
                let mut required = oracle
                    .possibly_applied_writes(session)
                    .filter(|request| oracle.is_write_guaranteed_durable(request));
                if let Some(request) = required.find(|request| {
                    !may_be_missing_from_feed(request, gap_us, oracle)
                        && !feed.contains_required_event_for(request, oracle)
                        && checked.insert(request.id.0)
                        && (request.planned_operation.action == Action::Revoke
                            || !oracle.may_have_ended_without_revoke(session)
                            || erased_writes.next().is_none())
                }) {
                    return Err(format!(
                        "the change feed of region {region} never reported request {} on {session}",
                        request.id.0
                    ));
                }
            }
        }
        Ok(())
    }
}

impl ChangeFeedInvariant {
    fn record_feed_event(
        &mut self,
        at_us: u64,
        region: usize,
        partition: u32,
        event: FeedEvent,
        oracle: &Oracle,
    ) -> Result<(), String> {
        let feed = self.feeds_by_region.entry(region).or_default();
        match event {
            FeedEvent::WritesMissed => drop(feed.last_gap_report_us_by_partition.insert(partition, at_us)),
            FeedEvent::ERASED_WRITE => feed.erased_write_count += 1,
            FeedEvent::Revoked { session } => drop(feed.revoked_sessions.insert(session)),
            FeedEvent::AttributeWritten { operation_index, replica_id, at_ms } => {
                if let Some(planned) = oracle.plan().operations.get(operation_index) {
                    self.partitions_by_session.insert(planned.session, partition);
                }
                feed.operation_indexes_seen_in_feed.insert(operation_index);
                if !feed.reported_writes.insert((partition, (operation_index, replica_id, at_ms))) {
                    return Err(format!(
                        "the change feed of region {region} reported the write of request {operation_index} at \
                         replica {replica_id} twice"
                    ));
                }
            }
        }
        Ok(())
    }
}

impl FeedHistory {
    /// Returns when the change feed last told its watcher that it had skipped writes in `partition`. If
    /// `partition` is `None`, all partitions are considered.
    fn last_missed_writes_at_us(&self, partition: Option<&u32>) -> Option<u64> {
        match partition {
            Some(partition) => self.last_gap_report_us_by_partition.get(partition).copied(),
            None => self.last_gap_report_us_by_partition.values().max().copied(),
        }
    }

    /// Returns whether this change feed delivered the event for `request`. Also returns `true` if no event is
    /// required. Events are required only for session creations, attribute writes and revocations.
    fn contains_required_event_for(&self, request: &TrackedRequest, oracle: &Oracle) -> bool {
        let session = request.planned_operation.session;
        match request.planned_operation.action {
            action
                if action.is_create()
                    || matches!(action, Action::SetAttribute { .. } | Action::SetMany(_)) =>
            {
                self.operation_indexes_seen_in_feed.contains(&request.id.0)
            }
            // Events identify a session by its key, which the watcher learns only from the create event.
            // Also, revoking a session that a policy has already expired produces no event.
            Action::Revoke => {
                let mut creates = oracle.requests_that_may_have_created(session).into_iter();
                self.revoked_sessions.contains(&session)
                    || !creates.any(|create| self.operation_indexes_seen_in_feed.contains(&create.id.0))
                    || oracle.may_have_policy_tombstone(session)
            }
            _ => true,
        }
    }
}

/// Returns whether the change feed may omit the event for `request`. `gap_us` is when the feed last reported
/// missed writes, and any request sent before then may be omitted.
///
/// A revocation may also be omitted if the session may have ended before `gap_us`, because
/// only the first ending produces an event.
fn may_be_missing_from_feed(request: &TrackedRequest, gap_us: Option<u64>, oracle: &Oracle) -> bool {
    let Some(gap_us) = gap_us else { return false };
    let is_before = |request: &TrackedRequest| request.sent_at_us <= gap_us;
    let action = request.planned_operation.action;
    is_before(request)
        || action == Action::Revoke && oracle.may_have_ended_without_revoke(request.planned_operation.session)
        || action == Action::Revoke
            && oracle.possible_revocations(request.planned_operation.session).any(is_before)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, SESSION, TestRun, default_op, synced_op};
    use super::*;
    use crate::internal::record::RequestResult;

    /// Returns a full-level run with one region, in which a session has been created and written.
    fn run_with_writes() -> TestRun<ChangeFeedInvariant> {
        let plan = [
            synced_op(Action::Create),
            synced_op(Action::SetAttribute { attribute_index: 0 }),
            synced_op(Action::Revoke),
        ];
        let mut run =
            TestRun::new(ChangeFeedInvariant::default()).with_operations(&plan).modify_plan(|plan| {
                plan.level = SimulationDetailLevel::FullStack;
                plan.shape.regions.truncate(1);
            });
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]);
        run
    }

    fn feed_event(event: FeedEvent) -> RunEvent {
        RunEvent::FeedEventReceived { region: 0, partition: 3, event }
    }

    fn write_event(operation_index: usize) -> RunEvent {
        feed_event(FeedEvent::AttributeWritten { operation_index, replica_id: 1, at_ms: 5 })
    }

    #[test]
    fn feed_must_report_every_acknowledged_write() {
        let mut run = run_with_writes();
        run.record(write_event(0)).unwrap();
        run.enter_phase(RecordedSimulationPhase::ReplicaComparison);
        assert!(run.finish().is_err(), "a missing change event must be a violation");
        run.record(write_event(1)).unwrap();
        assert_eq!(run.finish(), Ok(()));
        run.ack_write(2, NODES[0]);
        assert!(run.finish().is_err(), "a missing end event must be a violation");
        run.record(feed_event(FeedEvent::Revoked { session: SESSION })).unwrap();
        assert_eq!(run.finish(), Ok(()));
    }

    #[test]
    fn gap_excuses_earlier_writes_in_its_partition() {
        let mut run = run_with_writes();
        run.record(write_event(0)).unwrap();
        run.record(RunEvent::FeedEventReceived { region: 0, partition: 2, event: FeedEvent::WritesMissed })
            .unwrap();
        run.enter_phase(RecordedSimulationPhase::ReplicaComparison);
        assert!(run.finish().is_err(), "a gap in another partition must not excuse the write");
        run.record(feed_event(FeedEvent::WritesMissed)).unwrap();
        assert_eq!(run.finish(), Ok(()));
        run.ack_write(2, NODES[0]);
        assert!(run.finish().is_err(), "a gap must not excuse a later write");
    }

    #[test]
    fn repeated_revocation_needs_no_event() {
        let mut run = run_with_writes();
        run.record(write_event(0)).unwrap();
        run.record(write_event(1)).unwrap();
        run.ack_write(2, NODES[0]).record(feed_event(FeedEvent::WritesMissed)).unwrap();
        run.retry(2, RequestResult::Acknowledged { node: NODES[0] }).unwrap();
        run.enter_phase(RecordedSimulationPhase::ReplicaComparison);
        assert_eq!(run.finish(), Ok(()));
    }

    #[test]
    fn rejects_feed_that_reports_nothing() {
        let mut run = run_with_writes();
        run.enter_phase(RecordedSimulationPhase::ReplicaComparison);
        assert!(run.finish().unwrap_err().contains("region 0"));
        run.record(feed_event(FeedEvent::WritesMissed)).unwrap();
        assert_eq!(run.finish(), Ok(()), "any gap must excuse a session whose partition is unknown");
    }

    #[test]
    fn skips_check_at_core_level() {
        let mut run =
            TestRun::new(ChangeFeedInvariant::default()).with_operations(&[synced_op(Action::Create)]);
        run.ack_write(0, NODES[0]).enter_phase(RecordedSimulationPhase::ReplicaComparison);
        assert_eq!(run.finish(), Ok(()));
    }

    #[test]
    fn rejects_duplicate_event_for_same_write() {
        let mut run =
            TestRun::new(ChangeFeedInvariant::default()).with_operations(&[default_op(Action::Create)]);
        run.record(write_event(0)).unwrap();
        run.record(feed_event(FeedEvent::AttributeWritten { operation_index: 0, replica_id: 2, at_ms: 5 }))
            .unwrap();
        let event = FeedEvent::AttributeWritten { operation_index: 0, replica_id: 1, at_ms: 5 };
        run.record(RunEvent::FeedEventReceived { region: 1, partition: 3, event }).unwrap();
        assert!(run.record(write_event(0)).is_err());
    }

    #[test]
    fn skips_check_if_run_ends_before_comparison() {
        assert_eq!(run_with_writes().finish(), Ok(()));
    }
}
