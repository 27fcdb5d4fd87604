//! Records the events of a run, and checks the invariants.

use crate::compat::convert::{Released, narrow_whole};
use crate::compat::plan::Plan;
use crate::compat::record::{RunEvent, RunOutcome};
use crate::internal::recorder as current;

/// The record of one run.
#[derive(Debug)]
pub struct Recorder(pub(super) current::Recorder);

impl Recorder {
    /// Starts to record a run of `plan`.
    pub fn new(plan: &Plan, keep_timeline: bool) -> Self {
        Self(current::Recorder::new(&plan.widen(), keep_timeline))
    }

    /// Records an event, and checks it against the invariants.
    pub fn record(&mut self, at_us: u64, event: RunEvent) -> bool {
        self.0.record(at_us, event.widen())
    }

    /// Adds a detail to the trace hash.
    pub fn add_to_trace_hash(&mut self, at_us: u64, detail: &impl std::hash::Hash) {
        self.0.add_to_trace_hash(at_us, detail);
    }

    /// Returns whether an invariant was violated.
    pub fn has_violation(&self) -> bool {
        self.0.has_violation()
    }

    /// Runs the final checks, and returns the outcome.
    pub fn finish(self, at_us: u64) -> RunOutcome {
        narrow_whole(&self.0.finish(at_us))
    }
}
