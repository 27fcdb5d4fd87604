//! A recorder that all hosts of a simulation share, together with the current simulated time.

use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Recorder;
use crate::internal::record::{RunEvent, RunOutcome};

/// A cloneable handle to a run's recorder, for use by all simulated hosts.
///
/// In each simulation step, the hosts run one after another through the same interval of simulated time. All
/// events of a step are recorded with the step's start time, so that recorded time never goes backward.
#[derive(Clone)]
pub(crate) struct SharedRecorder {
    recorder: Arc<Mutex<Option<Recorder>>>,
    now_us: Arc<AtomicU64>,
}

impl SharedRecorder {
    pub(crate) fn new(recorder: Recorder) -> Self {
        Self { recorder: Arc::new(Mutex::new(Some(recorder))), now_us: Arc::default() }
    }

    /// Returns the start time of the current simulation step, in microseconds since the start of the run.
    pub(crate) fn now_us(&self) -> u64 {
        self.now_us.load(Ordering::Relaxed)
    }

    pub(crate) fn set_now_us(&self, now_us: u64) {
        self.now_us.store(now_us, Ordering::Relaxed);
    }

    /// Records an event at the current simulated time. Does nothing once the recording has finished.
    pub(crate) fn record(&self, event: RunEvent) {
        if let Some(recorder) = self.recorder.lock().as_mut() {
            recorder.record(self.now_us(), event);
        }
    }

    /// Adds a low-level detail, such as a sent message, to the trace hash. Two runs with the same trace hash
    /// were identical. The detail is not checked against the invariants.
    pub(crate) fn add_to_trace_hash(&self, detail: &impl Hash) {
        if let Some(recorder) = self.recorder.lock().as_mut() {
            recorder.add_to_trace_hash(self.now_us(), detail);
        }
    }

    /// Returns whether an invariant has been violated, in which case the run can stop.
    pub(crate) fn has_violation(&self) -> bool {
        self.recorder.lock().as_ref().is_some_and(Recorder::has_violation)
    }

    pub(crate) fn are_change_feeds_complete(&self) -> bool {
        self.recorder
            .lock()
            .as_mut()
            .is_none_or(|recorder| recorder.invariant_checker.are_change_feeds_complete())
    }

    /// Ends the recording and returns the run's outcome, or `None` if the recording has already ended. Later
    /// events are discarded.
    pub(crate) fn finish(&self) -> Option<RunOutcome> {
        let recorder = self.recorder.lock().take()?;
        Some(recorder.finish(self.now_us()))
    }
}
