//! Records the events of a run, and passes them to the invariant checks.

mod shared;

pub(crate) use self::shared::SharedRecorder;
use std::hash::Hash;

use xxhash_rust::xxh3::Xxh3;

use crate::internal::plan::Plan;
use crate::internal::record::{RunEvent, RunOutcome, Violation};
use crate::invariants::InvariantChecker;

/// Checks the events of one run against the invariants, and hashes them so that two runs can be compared.
///
/// Simulations of the core logic and of whole nodes both use this recorder, so they share the same checks.
pub struct Recorder {
    trace_hasher: Xxh3,
    invariant_checker: InvariantChecker,
    timeline: Option<Vec<(u64, RunEvent)>>,
    event_count: u64,
    started_fault_count: u64,
    ended_early_on_future_timestamps: bool,
    first_violation: Option<Violation>,
}

impl Recorder {
    /// Creates a recorder for one run. If `keep_timeline` is true, it also keeps every event, for use in a
    /// report.
    #[must_use]
    pub fn new(plan: &Plan, keep_timeline: bool) -> Self {
        Self {
            trace_hasher: Xxh3::new(),
            invariant_checker: InvariantChecker::new(plan),
            timeline: keep_timeline.then(Vec::new),
            event_count: 0,
            started_fault_count: 0,
            ended_early_on_future_timestamps: false,
            first_violation: None,
        }
    }

    /// Records an event that occurred `at_us` simulated microseconds after the start of the run.
    ///
    /// Returns `false` once an invariant has been violated, in which case the run can stop.
    pub fn record(&mut self, at_us: u64, event: RunEvent) -> bool {
        (at_us, &event).hash(&mut self.trace_hasher);
        self.event_count += 1;
        self.started_fault_count += u64::from(matches!(event, RunEvent::FaultStarted { .. }));
        self.ended_early_on_future_timestamps |= event == RunEvent::EndedEarlyWithDeferredWrites;
        if self.first_violation.is_none() {
            self.first_violation = self.invariant_checker.check_event(at_us, &event).err();
        }
        if let Some(timeline) = &mut self.timeline {
            timeline.push((at_us, event));
        }
        self.first_violation.is_none()
    }

    /// Adds a low-level detail, such as a sent message or a random number, to the trace hash. Two runs with
    /// the same trace hash were identical. The detail is not checked against the invariants.
    pub fn add_to_trace_hash(&mut self, at_us: u64, detail: &impl Hash) {
        (at_us, detail).hash(&mut self.trace_hasher);
    }

    /// Returns whether an invariant has been violated.
    #[must_use]
    pub fn has_violation(&self) -> bool {
        self.first_violation.is_some()
    }

    /// Runs the end-of-run invariant checks, and returns the run's outcome.
    #[must_use]
    pub fn finish(mut self, simulated_duration_us: u64) -> RunOutcome {
        if self.first_violation.is_none() {
            self.first_violation = self.invariant_checker.check_end_of_run(simulated_duration_us).err();
        }
        RunOutcome {
            violation: self.first_violation,
            ended_early_on_future_timestamps: self.ended_early_on_future_timestamps,
            trace_hash: self.trace_hasher.digest128(),
            event_count: self.event_count,
            simulated_duration_us,
            request_counts: self.invariant_checker.request_counts(),
            redis_request_counts: self.invariant_checker.redis_request_counts(),
            started_fault_count: self.started_fault_count,
            had_effect_by_fault_class: self.invariant_checker.fault_coverage(),
            timeline: self.timeline.unwrap_or_default(),
        }
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("happenings", &self.event_count).finish_non_exhaustive()
    }
}
