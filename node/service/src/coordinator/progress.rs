//! What the finished waits of one request have produced.
//!
//! An attempt is straight-line code that runs again after each wait. It finds the result of that wait here, and so
//! gets one step further each time.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, VersionVector};
use sojourn_storage::engine::{Committed, Engine, Record};

use super::staleness::Freshness;
use super::{Attempt, Receipt, Stop, Wait};

/// The state of a request between its attempts. The default, for a first attempt, allocates nothing.
#[derive(Default)]
pub struct Progress {
    /// The request has an in-flight slot and a deadline.
    pub(super) is_admitted: bool,
    pub(super) loaded: Loaded,
    pub(super) causal_token: Step,
    pub(super) freshness: Option<Freshness>,
    pub(super) quorum: Step,
    pub(super) lookup: Step,
    pub(super) rest_of_record: Step,
    /// A denial whose side effect has been written. It is final, whatever that write has changed.
    pub(super) denial: Option<Failure>,
    /// The principal's logouts that the login has seen.
    pub(super) login: Step<VersionVector>,
    pub(super) relisting: Step,
    pub(super) unlisting: Step,
    pub(super) commit: Step<Committed>,
    /// The log block that must be synced before the response.
    pub(super) unsynced_block: Option<u64>,
    pub(super) sync: Step,
    pub(super) confirmations: Step,
    pub(super) receipt: Step<Receipt>,
}

impl Progress {
    pub(super) fn require_admission(&self) -> Attempt<()> {
        if self.is_admitted { Ok(()) } else { Err(Stop::Wait(Wait::Admission)) }
    }
}

/// The result of a wait that a request makes at most once.
pub(super) struct Step<T = ()>(Option<Result<T, Failure>>);

impl<T> Default for Step<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> Step<T> {
    pub(super) fn is_finished(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn finish(&mut self, result: Result<T, Failure>) {
        self.0 = Some(result);
    }

    /// The step's result, or the wait that produces it.
    pub(super) fn or_wait(&self, wait: impl FnOnce() -> Wait) -> Attempt<&T> {
        match &self.0 {
            Some(Ok(value)) => Ok(value),
            Some(Err(failure)) => Err(Stop::Failed(failure.clone())),
            None => Err(Stop::Wait(wait())),
        }
    }
}

/// Records that a request has read from disk: at most its session, its policy and its principal's three periods.
///
/// The cache may evict a record before the next attempt. The request then uses its own copy, so it cannot load forever.
#[derive(Default)]
pub(super) struct Loaded(Vec<(Key, Result<Option<Record>, Failure>)>);

impl Loaded {
    pub(super) fn add(&mut self, key: Key, read: Result<Option<Record>, Failure>) {
        self.0.push((key, read));
    }

    /// Drops the copies after a wait for writes that they may lack.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// A session's record with its version vector.
    pub(super) fn record(&self, engine: &Engine, key: Key) -> Attempt<Option<Record>> {
        engine.try_read(key).map_or_else(|| self.copy(key, Wait::Record), Ok)
    }

    /// A session's encoded state.
    pub(super) fn state(&self, engine: &Engine, key: Key) -> Attempt<Option<Bytes>> {
        engine.try_state(key).map_or_else(|| self.copy_of_state(key, Wait::Record), Ok)
    }

    pub(super) fn copy_of_state(&self, key: Key, load: fn(Key) -> Wait) -> Attempt<Option<Bytes>> {
        Ok(self.copy(key, load)?.map(|record| record.state))
    }

    fn copy(&self, key: Key, load: fn(Key) -> Wait) -> Attempt<Option<Record>> {
        match self.0.iter().find(|(loaded, _)| *loaded == key) {
            Some((_, read)) => Ok(read.clone()?),
            None => Err(Stop::Wait(load(key))),
        }
    }
}
