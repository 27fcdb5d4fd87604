//! The coordinator's request methods of release 17293d7, as adapters over `attempt_request` and `resume_request`.

use bytes::Bytes;
use sojourn_base::status::{Failure, ID_RESERVED_UNTIL_MS_METADATA_KEY, Reason};
use sojourn_model::command::{AttributePrecondition, Command, Update};
use sojourn_model::session::{SessionIdSecretHash, SessionView};
use sojourn_storage::engine::Durability;

use crate::coordinator::{
    AttemptError, AttemptResult, CreateSessionRequest, Deadline, OperationOutcome, ReadOptions, ReadResult,
    RequestContext, RequestCoordinator, RequestedSession, ResumableRequestState, RevocationReceipt,
    RevocationReceiptQuery, RevocationWaitOptions, RevokeResult, RevokeSessionRequest, RotateSessionRequest,
    SessionChanges, SessionOperation, TouchSessionRequest, UpdateSessionRequest, WaitReason, WriteOptions,
    WriteResult,
};

#[deprecated(note = "use `CreateSessionRequest`")]
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct CreateSession {
    pub namespace: String,
    pub idle_timeout_ms: u64,
    pub absolute_timeout_ms: u64,
    pub clamp_timeouts: bool,
    pub open_ended: bool,
    pub changes: SessionChanges,
    pub is_new_id: bool,
    pub options: WriteOptions,
}

#[deprecated(note = "use `UpdateSessionRequest`")]
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct UpdateSession {
    pub namespace: String,
    pub changes: SessionChanges,
    pub touch: bool,
    pub idle_timeout_ms: Option<u64>,
    pub exact_deadline: bool,
    pub expected: Vec<AttributePrecondition>,
    pub return_session: bool,
    pub options: WriteOptions,
}

#[deprecated(note = "use `TouchSessionRequest`")]
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct TouchSession {
    pub namespace: String,
    pub idle_timeout_ms: Option<u64>,
    pub exact_deadline: bool,
    pub options: WriteOptions,
}

#[deprecated(note = "use `RotateSessionRequest`")]
#[doc(hidden)]
#[derive(Clone)]
pub struct RotateSession {
    pub namespace: String,
    pub new_id: SessionIdSecretHash,
    pub grace_ms: Option<u64>,
    pub changes: SessionChanges,
    pub touch: bool,
    pub return_session: bool,
    pub options: WriteOptions,
}

#[deprecated(note = "use `RevokeSessionRequest`")]
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct RevokeSession {
    pub namespace: String,
    pub reason: String,
    pub wait: RevocationWaitOptions,
    pub options: WriteOptions,
}

impl RequestCoordinator {
    #[deprecated(note = "use `resume_request`")]
    #[doc(hidden)]
    pub async fn create(
        &self,
        request: CreateSession,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<WriteResult, Failure> {
        let operation = SessionOperation::Create(CreateSessionRequest {
            idle_timeout_ms: request.idle_timeout_ms,
            absolute_timeout_ms: request.absolute_timeout_ms,
            clamp_timeouts: request.clamp_timeouts,
            open_ended: request.open_ended,
            changes: request.changes,
            is_new_id: request.is_new_id,
            options: request.options,
        });
        match self.run_operation(&request.namespace, target, &operation, deadline).await? {
            OperationOutcome::Created(result) => Ok(result),
            _ => Err(mismatched_outcome()),
        }
    }

    #[deprecated(note = "use `resume_request`")]
    #[doc(hidden)]
    pub async fn update(
        &self,
        request: UpdateSession,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<WriteResult, Failure> {
        let UpdateSession { changes, touch, idle_timeout_ms, exact_deadline, expected, .. } = request;
        let update = Update { changes: changes.changes, touch, idle_timeout_ms, exact_deadline, expected };
        let mut update = UpdateSessionRequest::new(update, request.options);
        update.device_name = changes.device;
        update.return_session = request.return_session;
        let operation = SessionOperation::Update(update);
        match self.run_operation(&request.namespace, target, &operation, deadline).await? {
            OperationOutcome::Updated(result) => Ok(result),
            _ => Err(mismatched_outcome()),
        }
    }

    #[deprecated(note = "use `resume_request`")]
    #[doc(hidden)]
    pub async fn touch(
        &self,
        request: TouchSession,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<WriteResult, Failure> {
        let operation = SessionOperation::Touch(TouchSessionRequest {
            idle_timeout_ms: request.idle_timeout_ms,
            exact_deadline: request.exact_deadline,
            options: request.options,
        });
        match self.run_operation(&request.namespace, target, &operation, deadline).await? {
            OperationOutcome::Touched(result) => Ok(result),
            _ => Err(mismatched_outcome()),
        }
    }

    #[deprecated(note = "use `resume_request`")]
    #[doc(hidden)]
    pub async fn rotate(
        &self,
        request: RotateSession,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<WriteResult, Failure> {
        let operation = SessionOperation::Rotate(RotateSessionRequest {
            new_id: request.new_id,
            grace_ms: request.grace_ms,
            changes: request.changes,
            touch: request.touch,
            return_session: request.return_session,
            options: request.options,
            revoke_if_old_id_presented: false,
        });
        match self.run_operation(&request.namespace, target, &operation, deadline).await? {
            OperationOutcome::Rotated(result) => Ok(result),
            _ => Err(mismatched_outcome()),
        }
    }

    #[deprecated(note = "use `resume_request`")]
    #[doc(hidden)]
    pub async fn revoke(
        &self,
        request: RevokeSession,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<RevokeResult, Failure> {
        let operation = SessionOperation::Revoke(RevokeSessionRequest {
            reason: request.reason,
            wait: request.wait,
            options: request.options,
        });
        match self.run_operation(&request.namespace, target, &operation, deadline).await? {
            OperationOutcome::Revoked(result) => Ok(result),
            _ => Err(mismatched_outcome()),
        }
    }

    #[deprecated(note = "use `resume_request`")]
    #[doc(hidden)]
    pub async fn read(
        &self,
        namespace: &str,
        options: &ReadOptions,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<ReadResult, Failure> {
        let operation = SessionOperation::Read(options.clone());
        match self.run_operation(namespace, target, &operation, deadline).await? {
            OperationOutcome::Read(result) => Ok(result),
            _ => Err(mismatched_outcome()),
        }
    }

    #[deprecated(note = "use `resume_request`")]
    #[doc(hidden)]
    pub async fn receipt(
        &self,
        token: &[u8],
        wait: RevocationWaitOptions,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        let operation = SessionOperation::GetRevocationReceipt(RevocationReceiptQuery {
            revocation_token: Bytes::copy_from_slice(token),
            regions_to_await: wait,
        });
        // A receipt does not depend on the namespace.
        match self.run_operation("", target, &operation, deadline).await? {
            OperationOutcome::Receipt(result) => Ok(result),
            _ => Err(mismatched_outcome()),
        }
    }

    #[deprecated(note = "use `attempt_request`")]
    #[doc(hidden)]
    pub fn read_now(
        &self,
        namespace: &str,
        options: &ReadOptions,
        target: RequestedSession,
    ) -> Option<Result<ReadResult, Failure>> {
        let operation = SessionOperation::Read(options.clone());
        let context = RequestContext { namespace, target_session: target, operation: &operation };
        let outcome = unless_waiting(self.attempt_request(context, ReadResult::from_record))?;
        Some(outcome.and_then(|outcome| match outcome {
            OperationOutcome::Read(result) => Ok(result),
            _ => Err(mismatched_outcome()),
        }))
    }

    /// Returns `None`, and changes nothing, if the write is rejected or must wait. A synced write must wait.
    #[deprecated(note = "use `attempt_request`")]
    #[doc(hidden)]
    pub fn change_now(
        &self,
        namespace: &str,
        (options, _): (&WriteOptions, Durability),
        target: RequestedSession,
        command: impl FnOnce() -> Option<Command>,
    ) -> Option<WriteResult> {
        let options = options.clone();
        let operation = match command()? {
            Command::Update(update) if update.changes.set_auth.is_none() => {
                SessionOperation::Update(UpdateSessionRequest::new(update, options))
            }
            Command::Touch => SessionOperation::Touch(TouchSessionRequest { options, ..Default::default() }),
            _ => return None,
        };
        let context = RequestContext { namespace, target_session: target, operation: &operation };
        match self.attempt_request(context, |_, _| Ok(())).ok()? {
            OperationOutcome::Updated(result) | OperationOutcome::Touched(result) => Some(result),
            _ => None,
        }
    }

    #[deprecated(note = "use `try_check_session_validity`")]
    #[doc(hidden)]
    pub fn is_live_now(
        &self,
        target: RequestedSession,
        state: &Bytes,
        now_ms: u64,
    ) -> Option<Result<bool, Failure>> {
        match self.try_check_session_validity(target.key, state, now_ms, &ResumableRequestState::default()) {
            Err(AttemptError::MustWait(WaitReason::SessionEviction(_))) => Some(Ok(false)),
            verdict => unless_waiting(verdict.map(|denial| denial.is_none())),
        }
    }

    /// Loads a session with its policy and principal, and returns whether any of them was not in memory.
    #[deprecated(note = "`resume_request` loads the records that it needs")]
    #[doc(hidden)]
    pub async fn read_ahead(&self, target: RequestedSession) -> bool {
        let was_cached = self.engine.try_read_record_from_cache(target.key).is_some();
        let Ok(Some(record)) = self.engine.read(target.key).await else { return false };
        let Ok(now_ms) = self.engine.trusted_wall_ms() else { return false };
        match self.is_live_now(target, &record.state, now_ms) {
            Some(verdict) => verdict.is_ok() && !was_cached,
            None => self.is_live(target, &record.state, now_ms).await.is_ok(),
        }
    }

    #[deprecated(note = "use `Engine::wait_until_log_block_synced`")]
    #[doc(hidden)]
    pub async fn synced(&self, block: u64) -> Result<(), Failure> {
        Ok(self.engine.wait_until_log_block_synced(block).await?)
    }

    #[deprecated(note = "the error of a read already has this metadata")]
    #[doc(hidden)]
    pub async fn with_id_taken(&self, failure: Failure, target: RequestedSession) -> Failure {
        if matches!(failure.reason(), Reason::SessionNotFound | Reason::SessionRevoked)
            && let Ok(Some(record)) = self.engine.read(target.key).await
            && let Ok(view) = SessionView::open(&record.state, &self.decode_limits)
        {
            let until_ms = view.without_content().retained_until_ms();
            return failure.with_metadata(ID_RESERVED_UNTIL_MS_METADATA_KEY, until_ms);
        }
        failure
    }

    async fn run_operation(
        &self,
        namespace: &str,
        target_session: RequestedSession,
        operation: &SessionOperation,
        deadline: Deadline,
    ) -> Result<OperationOutcome, Failure> {
        let context = RequestContext { namespace, target_session, operation };
        self.resume_request(context, WaitReason::AdmissionControl, deadline).await
    }
}

fn unless_waiting<T>(attempt: AttemptResult<T>) -> Option<Result<T, Failure>> {
    match attempt {
        Ok(value) => Some(Ok(value)),
        Err(AttemptError::Failed(failure)) => Some(Err(failure)),
        Err(AttemptError::MustWait(_)) => None,
    }
}

fn mismatched_outcome() -> Failure {
    Failure::new(Reason::Internal, "the request returned the outcome of another operation")
}
