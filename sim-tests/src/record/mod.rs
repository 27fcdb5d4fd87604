//! Records the events of a run.
//!
//! Each event is added to the trace hash and immediately checked against the invariants. The events
//! themselves are kept only on request.

mod happening;
mod redis;
mod tale;

pub use happening::{
    Answer, Content, Counts, FeedEvent, Happening, IdName, LOST_RECORD, LostDisk, NodeState, Outcome, Phase,
    Refusal, RegionFreshness, Sample, Shown, Violation,
};
pub use redis::{RedisCounts, RedisReply, RedisRequest};

pub(crate) use tale::Tale;

use std::hash::Hash;

use xxhash_rust::xxh3::Xxh3;

use crate::invariants::Judges;
use crate::plan::Plan;

/// The true time at the start of every run, in milliseconds since the Unix epoch (2026-01-01T00:00:00Z). It
/// makes timestamps and deadlines look realistic.
pub const EPOCH_MS: u64 = 1_767_225_600_000;

/// Hashes and checks the events of one run.
///
/// Both simulation levels use this recorder, so they share the same oracle and invariants.
pub struct Recorder {
    trace: Xxh3,
    judges: Judges,
    timeline: Option<Vec<(u64, Happening)>>,
    happenings: u64,
    faults_begun: u64,
    is_held_back: bool,
    violation: Option<Violation>,
}

impl Recorder {
    /// Creates a recorder for one run. If `keep_timeline` is true, it also keeps every event, for use in a
    /// report.
    #[must_use]
    pub fn new(plan: &Plan, keep: bool) -> Self {
        Self {
            trace: Xxh3::new(),
            judges: Judges::all(plan),
            timeline: keep.then(Vec::new),
            happenings: 0,
            faults_begun: 0,
            is_held_back: false,
            violation: None,
        }
    }

    /// Records an event that occurred `at_us` microseconds of true time after the start of the run.
    ///
    /// Returns false once an invariant has been violated, in which case the run can stop.
    pub fn record(&mut self, at_us: u64, happening: Happening) -> bool {
        (at_us, &happening).hash(&mut self.trace);
        self.happenings += 1;
        self.faults_begun += u64::from(matches!(happening, Happening::FaultBegan { .. }));
        self.is_held_back |= happening == Happening::HeldBack;
        if self.violation.is_none() {
            self.violation = self.judges.judge(at_us, &happening).err();
        }
        if let Some(timeline) = &mut self.timeline {
            timeline.push((at_us, happening));
        }
        self.violation.is_none()
    }

    /// Adds a low-level detail, such as a sent message or a random number, to the trace hash. The detail is
    /// not checked against the invariants.
    pub fn trace(&mut self, at_us: u64, detail: &impl Hash) {
        (at_us, detail).hash(&mut self.trace);
    }

    /// Returns whether an invariant has been violated.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        self.violation.is_some()
    }

    /// Runs the end-of-run checks and returns the outcome. `simulated_us` is the run's duration in simulated
    /// time.
    #[must_use]
    pub fn finish(mut self, simulated_us: u64) -> Outcome {
        if self.violation.is_none() {
            self.violation = self.judges.finish(simulated_us).err();
        }
        Outcome {
            violation: self.violation,
            is_held_back: self.is_held_back,
            trace_hash: self.trace.digest128(),
            happenings: self.happenings,
            simulated_us,
            counts: self.judges.counts(),
            redis: self.judges.redis_counts(),
            faults_begun: self.faults_begun,
            faults: self.judges.faults(),
            timeline: self.timeline.unwrap_or_default(),
        }
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("happenings", &self.happenings).finish_non_exhaustive()
    }
}
