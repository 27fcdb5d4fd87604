//! The results of the waits that a request has completed.
//!
//! An attempt is straight-line code that runs again after each wait. It finds the result of that wait here,
//! and so gets one step further each time.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::Key;
use sojourn_storage::engine::{CommittedWrite, Engine, Record};

use super::pending::Step;
use super::principals::{DisplacedSessions, ListedLogin};
use super::staleness::ReplicationProgressSnapshot;
use super::{AttemptError, AttemptResult, RevocationReceipt, WaitReason};

/// The state that a request keeps between its attempts: the result of each operation that it has waited for,
/// such as a disk read. The default value, used for a first attempt, does not allocate.
#[derive(Default)]
pub struct ResumableRequestState {
    /// Whether the request has passed admission control. If so, it counts toward the node's limit on
    /// in-flight requests, and has a deadline.
    pub(super) has_passed_admission_control: bool,
    /// `RotateRequest.same_login`, for which the released request type has no field.
    pub(super) requires_same_login: bool,
    pub(super) loaded_records: LoadedRecords,
    pub(super) causal_token_wait_result: WaitResult,
    pub(super) replication_progress: Option<ReplicationProgressSnapshot>,
    pub(super) quorum_read_result: WaitResult,
    pub(super) replica_lookup_result: WaitResult,
    pub(super) incomplete_record_fetch_result: WaitResult,
    /// The error from an earlier attempt of this request that denied access to the session. Later attempts
    /// return it without checking the session again, because recording the denial may itself have changed the
    /// session.
    pub(super) saved_rejection_error: Option<Failure>,
    /// The result of adding the session to its user's session list during a login.
    pub(super) add_to_user_sessions_result: WaitResult<ListedLogin>,
    pub(super) list_entry_renewal_result: WaitResult,
    pub(super) session_list_removal_result: WaitResult,
    pub(super) commit_result: WaitResult<CommittedWrite>,
    /// The number of the replication log block that must be synced to disk before the response is sent.
    pub(super) unsynced_log_block: Option<u64>,
    pub(super) log_sync_result: WaitResult,
    pub(super) replica_confirmation_result: WaitResult,
    pub(super) revocation_replication_result: WaitResult<RevocationReceipt>,
}

impl ResumableRequestState {
    /// Returns the sessions to evict, once the request's login has been written.
    pub(super) fn displaced_sessions(&self) -> Option<&DisplacedSessions> {
        self.commit_result.value()?;
        self.add_to_user_sessions_result.value()?.displaced.as_ref()
    }

    /// Succeeds if the request has passed admission control, which limits the number of concurrent requests
    /// and sets their deadlines. Otherwise, tells the caller to wait for admission (`WaitReason::AdmissionControl`).
    pub(super) fn require_admission(&self) -> AttemptResult<()> {
        if self.has_passed_admission_control {
            Ok(())
        } else {
            Err(AttemptError::MustWait(WaitReason::AdmissionControl))
        }
    }
}

/// The stored result of an operation that a request waits for at most once, such as an fsync or a quorum
/// read. `None` until the operation has finished.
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

    fn value(&self) -> Option<&T> {
        self.0.as_ref()?.as_ref().ok()
    }

    pub(super) fn set_result(&mut self, result: Result<T, Failure>) {
        self.0 = Some(result);
    }

    /// Returns the result of an asynchronous step of a request, such as a fetch from a peer. If the step has
    /// not run yet, returns `MustWait(wait())`, which tells the caller to run the step and then retry the
    /// request.
    pub(super) fn result_or_must_wait_error(&self, wait: impl FnOnce() -> WaitReason) -> AttemptResult<&T> {
        match &self.0 {
            Some(Ok(value)) => Ok(value),
            Some(Err(failure)) => Err(AttemptError::Failed(failure.clone())),
            None => Err(AttemptError::MustWait(wait())),
        }
    }
}

/// The records that one request has loaded from disk: one session, and the policy and logouts that apply to
/// it.
///
/// After each disk read, the request runs again from the start. By then, the cache may have evicted the
/// record. These copies keep the request from reloading it indefinitely.
#[derive(Default)]
pub(super) struct LoadedRecords {
    records: Vec<(Key, Result<Option<Record>, Failure>)>,
    /// Whether this node's own policy and principal records must be ignored, because they may be stale.
    pub(super) ignores_local_copies: bool,
    /// What the request has done to make an ending of its session final.
    pub(super) ending: EndingProgress,
}

impl LoadedRecords {
    /// Returns an empty set for a request that must load every policy and principal record from another node.
    pub(super) fn without_local_copies() -> Self {
        Self { ignores_local_copies: true, ..Self::default() }
    }

    pub(super) fn add(&mut self, key: Key, read: Result<Option<Record>, Failure>) {
        self.records.push((key, read));
    }

    /// Drops the request's copies of all records. Called after a wait during which newer writes may have
    /// arrived.
    pub(super) fn clear(&mut self) {
        self.records.clear();
    }

    /// Returns a session's record and version vector from the engine's cache or from this request's copy. If
    /// neither has the record, returns `MustWait`, so that it is loaded from disk.
    pub(super) fn try_get_record(&self, engine: &Engine, key: Key) -> AttemptResult<Option<Record>> {
        engine
            .read_if_in_memory(key)
            .map_or_else(|| self.try_get_loaded_record(key, WaitReason::SessionRecordLoad), Ok)
    }

    /// Returns a session's encoded state from the engine's cache or from this request's copy. If neither has
    /// the state, returns `MustWait`, so that it is loaded from disk.
    pub(super) fn try_get_encoded_state(&self, engine: &Engine, key: Key) -> AttemptResult<Option<Bytes>> {
        engine
            .try_read_record_from_cache(key)
            .map_or_else(|| self.try_get_loaded_state(key, WaitReason::SessionRecordLoad), Ok)
    }

    pub(super) fn try_get_loaded_state(
        &self,
        key: Key,
        make_wait: fn(Key) -> WaitReason,
    ) -> AttemptResult<Option<Bytes>> {
        Ok(self.try_get_loaded_record(key, make_wait)?.map(|record| record.state))
    }

    /// Returns the record that this request has already loaded from disk for `key`. If it has not been loaded
    /// yet, returns `MustWait(make_wait(key))`, which requests the load.
    fn try_get_loaded_record(
        &self,
        key: Key,
        make_wait: fn(Key) -> WaitReason,
    ) -> AttemptResult<Option<Record>> {
        match self.records.iter().find(|(loaded, _)| *loaded == key) {
            Some((_, read)) => Ok(read.clone()?),
            None => Err(AttemptError::MustWait(make_wait(key))),
        }
    }
}

/// The results of one request's pending endings.
#[derive(Default)]
pub(super) struct EndingProgress {
    pub(super) tombstone: WaitResult,
    pub(super) renamed_keys: WaitResult,
    pub(super) evicted_sessions: WaitResult<Vec<Key>>,
    pub(super) displaced_sessions: WaitResult,
}

impl EndingProgress {
    pub(super) fn has_tombstone(&self) -> bool {
        self.tombstone.is_finished()
    }

    /// Returns `MustWait` until the sessions have been evicted.
    pub(super) fn try_evict(&self, displaced: &DisplacedSessions) -> AttemptResult<()> {
        let step = || Step::EvictDisplaced(displaced.clone()).into();
        self.displaced_sessions.result_or_must_wait_error(step).copied()
    }
}
