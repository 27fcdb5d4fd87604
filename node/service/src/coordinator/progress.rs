//! The results of the waits that a request has completed.
//!
//! An attempt is straight-line code that runs again after each wait. It finds the result of that wait here,
//! and so gets one step further each time.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, VersionVector};
use sojourn_storage::engine::{Committed, Engine, Record};

use super::staleness::Freshness;
use super::{Attempt, AttemptError, Receipt, Wait};

/// The results of the waits that a request has completed, which its later attempts use. The default value,
/// used for a first attempt, does not allocate.
#[derive(Default)]
pub struct Progress {
    /// Whether the request has an in-flight slot and a deadline.
    pub(super) is_admitted: bool,
    pub(super) loaded_records: LoadedRecords,
    pub(super) causal_token_wait: WaitResult,
    pub(super) freshness: Option<Freshness>,
    pub(super) quorum_read: WaitResult,
    pub(super) lookup: WaitResult,
    pub(super) record_completion: WaitResult,
    /// The error to return after the request has recorded an eviction or the use of a replaced session ID.
    /// Later attempts return this error, even if that write changed the session's state.
    pub(super) denial: Option<Failure>,
    /// The result of adding a login to its principal's session list: the global logouts that preceded the
    /// login, and so do not revoke it.
    pub(super) login: WaitResult<VersionVector>,
    pub(super) listing_renewal: WaitResult,
    pub(super) listing_removal: WaitResult,
    pub(super) commit: WaitResult<Committed>,
    /// The number of the replication log block that must be synced to disk before the response is sent.
    pub(super) unsynced_block: Option<u64>,
    pub(super) sync: WaitResult,
    pub(super) confirmations: WaitResult,
    pub(super) receipt: WaitResult<Receipt>,
}

impl Progress {
    /// Succeeds if the request already has an in-flight slot and a deadline. Otherwise, makes the request
    /// wait for them with `WaitReason::Admission`.
    pub(super) fn require_admission(&self) -> Attempt<()> {
        if self.is_admitted { Ok(()) } else { Err(AttemptError::Wait(Wait::Admission)) }
    }
}

/// The result of a wait that a request performs at most once. Empty until the wait has finished.
pub(super) struct WaitResult<T = ()>(Option<Result<T, Failure>>);

impl<T> Default for WaitResult<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> WaitResult<T> {
    pub(super) fn is_finished(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn finish(&mut self, result: Result<T, Failure>) {
        self.0 = Some(result);
    }

    /// Returns the stored result. If the wait has not run yet, returns `MustWait` with the value that `wait`
    /// builds.
    pub(super) fn get_or_wait(&self, wait: impl FnOnce() -> Wait) -> Attempt<&T> {
        match &self.0 {
            Some(Ok(value)) => Ok(value),
            Some(Err(failure)) => Err(AttemptError::Failed(failure.clone())),
            None => Err(AttemptError::Wait(wait())),
        }
    }
}

/// The records that a request has read from disk: at most its session, its policy and three records of its
/// principal.
///
/// The cache may evict a record before the next attempt. The request then uses its own copy instead of
/// reloading the record indefinitely.
#[derive(Default)]
pub(super) struct LoadedRecords(Vec<(Key, Result<Option<Record>, Failure>)>);

impl LoadedRecords {
    pub(super) fn add(&mut self, key: Key, read: Result<Option<Record>, Failure>) {
        self.0.push((key, read));
    }

    /// Drops the request's copies of all records. Called after a wait during which newer writes may have
    /// arrived.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns a session's record and version vector from the engine's cache or from this request's copy. If
    /// neither has the record, returns `MustWait`, so that it is loaded from disk.
    pub(super) fn record(&self, engine: &Engine, key: Key) -> Attempt<Option<Record>> {
        engine.try_read(key).map_or_else(|| self.saved_record(key, Wait::Record), Ok)
    }

    /// Returns a session's encoded state from the engine's cache or from this request's copy. If neither has
    /// the state, returns `MustWait`, so that it is loaded from disk.
    pub(super) fn state(&self, engine: &Engine, key: Key) -> Attempt<Option<Bytes>> {
        engine.try_read_state(key).map_or_else(|| self.saved_state(key, Wait::Record), Ok)
    }

    pub(super) fn saved_state(&self, key: Key, make_wait: fn(Key) -> Wait) -> Attempt<Option<Bytes>> {
        Ok(self.saved_record(key, make_wait)?.map(|record| record.state))
    }

    /// Returns this request's copy of a record. If the record has not been loaded, returns `MustWait` with
    /// the value that `make_wait` builds.
    fn saved_record(&self, key: Key, make_wait: fn(Key) -> Wait) -> Attempt<Option<Record>> {
        match self.0.iter().find(|(loaded, _)| *loaded == key) {
            Some((_, read)) => Ok(read.clone()?),
            None => Err(AttemptError::Wait(make_wait(key))),
        }
    }
}
