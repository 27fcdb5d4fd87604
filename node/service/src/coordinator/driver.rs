//! The driver, which performs the waits that an attempt returns and then repeats the attempt.

use futures::future::BoxFuture;
use sojourn_base::status::Failure;
use sojourn_base::telemetry::traces;
use tracing::Instrument;

use super::{AttemptError, AttemptResult, Deadline, RequestCoordinator, ResumableRequestState, WaitReason};

impl RequestCoordinator {
    /// Calls `attempt` until the request succeeds or fails. Before each call, waits for what the request
    /// needs: at first `wait`, and then the `WaitReason` from the previous call. The result of each wait is
    /// saved in the [`ResumableRequestState`], so every attempt gets further than the last.
    pub(super) async fn run_request_to_completion<T>(
        &self,
        mut wait: WaitReason,
        deadline: Deadline,
        mut attempt: impl FnMut(&mut ResumableRequestState) -> AttemptResult<T>,
    ) -> Result<T, Failure> {
        let mut progress =
            ResumableRequestState { has_passed_admission_control: true, ..ResumableRequestState::default() };
        loop {
            match wait {
                WaitReason::AdmissionControl => {}
                // Cold reads and synced writes are frequent, so they avoid the large future of the other waits.
                WaitReason::SessionRecordLoad(key) => {
                    let read = self.engine.read(key).await;
                    progress.loaded_records.add(key, read.map_err(Failure::from));
                }
                WaitReason::LogBlockSync(block) => {
                    let synced = self.engine.wait_until_log_block_synced(block).await;
                    progress.log_sync_result.set_result(synced.map_err(Failure::from));
                }
                wait => self.run_awaited_operation(wait, &mut progress, deadline).await,
            }
            wait = match attempt(&mut progress) {
                Ok(value) => return Ok(value),
                Err(AttemptError::Failed(failure)) => return Err(failure),
                Err(AttemptError::MustWait(wait)) => wait,
            };
        }
    }

    /// Calls `attempt` repeatedly until it succeeds or fails. Between calls, waits for what `attempt` needs,
    /// which is usually a record from disk. The waits use the default request deadline.
    pub(super) async fn run_request_with_default_deadline<T>(
        &self,
        attempt: impl Fn(&ResumableRequestState) -> AttemptResult<T>,
    ) -> Result<T, Failure> {
        let first_attempt = attempt(&ResumableRequestState::default());
        let wait = match first_attempt {
            Ok(value) => return Ok(value),
            Err(AttemptError::Failed(failure)) => return Err(failure),
            Err(AttemptError::MustWait(wait)) => wait,
        };
        let deadline = self.default_deadline();
        Box::pin(self.run_request_to_completion(wait, deadline, |progress| attempt(progress))).await
    }

    /// Performs the operation that a request is waiting for, such as a quorum read, and stores the result in
    /// `progress`. The future is boxed because it is large, and because some operations call
    /// `run_request_to_completion` recursively.
    fn run_awaited_operation<'a>(
        &'a self,
        wait: WaitReason,
        progress: &'a mut ResumableRequestState,
        deadline: Deadline,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match wait {
                // `run_request_to_completion` handles these waits itself.
                WaitReason::AdmissionControl
                | WaitReason::SessionRecordLoad(_)
                | WaitReason::LogBlockSync(_) => {}
                WaitReason::PolicyOrPrincipalLoad(key) => {
                    progress.loaded_records.add(key, self.principals_and_policies.load_record(key).await)
                }
                WaitReason::CatchUpToCausalToken(target, token) => {
                    progress
                        .causal_token_wait_result
                        .set_result(self.catch_up_to_causal_token(&token, target, deadline).await);
                    // The request's copies of records may predate the writes that just arrived. The same
                    // applies to the waits below.
                    progress.loaded_records.clear();
                }
                WaitReason::QuorumRead(target, level) => {
                    progress
                        .quorum_read_result
                        .set_result(self.prepare_quorum_read(target, level, deadline).await);
                    progress.loaded_records.clear();
                }
                WaitReason::SessionLookupOnReplicas(target, token) => {
                    progress
                        .replica_lookup_result
                        .set_result(self.look_up_session_on_replicas(target, &token, deadline).await);
                    progress.loaded_records.clear();
                    // The lookup may have merged an incomplete record.
                    progress.incomplete_record_fetch_result = Default::default();
                }
                WaitReason::IncompleteRecordFetch(target) => {
                    self.fetch_rest_of_incomplete_record(target, deadline).await;
                    progress.incomplete_record_fetch_result.set_result(Ok(()));
                    progress.loaded_records.clear();
                }
                WaitReason::PersistUseOfOldSessionId(target, denial) => {
                    self.record_use_of_old_session_id(target).await;
                    progress.saved_rejection_error = Some(*denial);
                }
                WaitReason::SessionEviction(ending) => {
                    self.endings().finalize_ending(*ending, &mut progress.loaded_records, deadline).await
                }
                WaitReason::AddToUserSessionList(login) => progress
                    .add_to_user_sessions_result
                    .set_result(self.principals().add_login_to_session_list(&login, deadline).await),
                WaitReason::RenewUserSessionListEntry(listing) => {
                    progress
                        .list_entry_renewal_result
                        .set_result(self.principals().renew_session_list_entry(&listing, deadline).await);
                }
                WaitReason::SessionListRemoval(listing) => {
                    self.principals().remove_from_session_list(&listing, deadline).await;
                    progress.session_list_removal_result.set_result(Ok(()));
                }
                WaitReason::CommitWaitingForStorage(commit) => {
                    progress.commit_result.set_result(self.commit_waiting_for_io(*commit, deadline).await)
                }
                WaitReason::ReplicaConfirmations(write) => {
                    let confirmed = self.wait_for_confirmations(
                        write.target_session,
                        &write.committed_write,
                        write.consistency,
                        deadline,
                    );
                    progress
                        .replica_confirmation_result
                        .set_result(confirmed.instrument(traces::child_span("confirm")).await);
                }
                WaitReason::RevocationReplication(partition, vector, awaited) => {
                    progress.revocation_replication_result.set_result(Ok(self
                        .wait_for_revocation_receipt(partition, &vector, &awaited, deadline)
                        .await));
                }
            }
        })
    }
}
