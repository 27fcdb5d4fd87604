//! Records the events of a run.
//!
//! Each event is immediately checked against the invariants, and added to a hash that shows whether two runs
//! were identical (the trace hash). The events themselves are kept only on request.

mod event;
mod redis;
mod shared;

pub use event::{
    DiskLoss, FeedEvent, IdVersion, LOST_RECORD_HASH, NodeSample, NodeState, ObservedContent, ObservedState,
    Phase, RegionFreshness, Rejection, RequestCounts, RequestResult, RunEvent, RunOutcome, Violation,
};
pub use redis::{RedisCounts, RedisReply, RedisRequest};

pub(crate) use shared::SharedRecorder;

use std::hash::Hash;

use xxhash_rust::xxh3::Xxh3;

use crate::invariants::InvariantChecker;
use crate::plan::Plan;

/// The simulated time at which every run starts, in milliseconds since the Unix epoch (2026-01-01T00:00:00Z).
/// A recent date makes timestamps and deadlines look realistic.
pub const START_UNIX_MS: u64 = 1_767_225_600_000;

/// Checks the events of one run against the invariants, and hashes them so that two runs can be compared.
///
/// Both simulation levels use this recorder, so they share the same checks.
pub struct Recorder {
    trace_hasher: Xxh3,
    checker: InvariantChecker,
    timeline: Option<Vec<(u64, RunEvent)>>,
    event_count: u64,
    faults_started: u64,
    has_deferred_writes: bool,
    violation: Option<Violation>,
}

impl Recorder {
    /// Creates a recorder for one run. If `keep_timeline` is true, it also keeps every event, for use in a
    /// report.
    #[must_use]
    pub fn new(plan: &Plan, keep_timeline: bool) -> Self {
        Self {
            trace_hasher: Xxh3::new(),
            checker: InvariantChecker::new(plan),
            timeline: keep_timeline.then(Vec::new),
            event_count: 0,
            faults_started: 0,
            has_deferred_writes: false,
            violation: None,
        }
    }

    /// Records an event that occurred `at_us` simulated microseconds after the start of the run.
    ///
    /// Returns `false` once an invariant has been violated, in which case the run can stop.
    pub fn record(&mut self, at_us: u64, event: RunEvent) -> bool {
        (at_us, &event).hash(&mut self.trace_hasher);
        self.event_count += 1;
        self.faults_started += u64::from(matches!(event, RunEvent::FaultStarted { .. }));
        self.has_deferred_writes |= event == RunEvent::WritesDeferred;
        if self.violation.is_none() {
            self.violation = self.checker.check_event(at_us, &event).err();
        }
        if let Some(timeline) = &mut self.timeline {
            timeline.push((at_us, event));
        }
        self.violation.is_none()
    }

    /// Adds a low-level detail, such as a sent message or a random number, to the hash that shows whether two
    /// runs were identical. The detail is not checked against the invariants.
    pub fn trace(&mut self, at_us: u64, detail: &impl Hash) {
        (at_us, detail).hash(&mut self.trace_hasher);
    }

    /// Returns whether an invariant has been violated.
    #[must_use]
    pub fn has_violation(&self) -> bool {
        self.violation.is_some()
    }

    /// Runs the end-of-run checks and returns the outcome. `simulated_us` is the run's duration in simulated
    /// time.
    #[must_use]
    pub fn finish(mut self, simulated_us: u64) -> RunOutcome {
        if self.violation.is_none() {
            self.violation = self.checker.finish(simulated_us).err();
        }
        RunOutcome {
            violation: self.violation,
            has_deferred_writes: self.has_deferred_writes,
            trace_hash: self.trace_hasher.digest128(),
            event_count: self.event_count,
            simulated_us,
            counts: self.checker.request_counts(),
            redis: self.checker.redis_counts(),
            faults_started: self.faults_started,
            faults: self.checker.fault_coverage(),
            timeline: self.timeline.unwrap_or_default(),
        }
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("happenings", &self.event_count).finish_non_exhaustive()
    }
}
