//! The entry points for single-session requests: `attempt_request`, and `resume_request` after a wait.

use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::session::{DecodeError, Key};
use sojourn_storage::engine::NamespaceUsage;

use super::audit::is_audited;
use super::permit::session_method;
use super::{
    IdOptions, RequestPermit, RequestSource, SessionRequest, SessionRequestService, SessionResponse,
};
use crate::admission::{Growth, Lane};
use crate::coordinator::{
    self, AttemptError, AttemptResult, Deadline, LiveSessionRecord, RequestContext, RequestedSession,
    SessionOperation,
};

/// The reason why a request could not complete in its first, non-blocking attempt. That attempt has changed
/// nothing.
pub enum RequestWaitReason {
    /// The request must be handled asynchronously (the slow path). Only that path applies concurrency limits
    /// and quotas, writes the audit log, claims idempotency keys, and forwards requests to other nodes.
    NeedsAsyncHandling,
    /// This node stores the session and will serve the request, but must first wait for an event such as a
    /// disk read.
    CoordinatorMustWait(RequestedSession, coordinator::WaitReason),
}

impl SessionRequestService {
    /// Tries to complete a request without waiting. If that is not possible, returns what the request must
    /// wait for.
    ///
    /// For a read, `encode_read` receives the record, the causal token and the session key, so that a front
    /// end can encode them without a copy.
    pub fn attempt_request<R>(
        &self,
        permit: &RequestPermit<'_>,
        request: &SessionRequest,
        encode_read: impl FnOnce(LiveSessionRecord<'_>, &[u8], &Key) -> Result<R, DecodeError>,
    ) -> AttemptResult<SessionResponse<R>, RequestWaitReason> {
        let method = request.method();
        permit.require_role(session_method(method).role)?;
        // Audited and malformed requests always take the slow path, because only `resume_request` writes
        // audit entries.
        let Some(operation) = request.operation.as_ref().ok().filter(|_| !is_audited(request)) else {
            return Err(AttemptError::MustWait(RequestWaitReason::NeedsAsyncHandling));
        };
        let started_at = self.coordinator.env.clock.monotonic();
        let namespace = permit.namespace();
        let target_session = self
            .try_locate_session_without_waiting(namespace, &request.session_id)
            .ok_or(AttemptError::MustWait(RequestWaitReason::NeedsAsyncHandling))?;
        let keyed_write = self.retry_detector.write_to_claim(target_session, operation, request.source);
        // A node that forwards a request may repeat it at another replica.
        let local_claim = keyed_write
            .as_ref()
            .filter(|_| request.source == RequestSource::Client)
            .and_then(|write| self.retry_detector.try_claim_locally(write));
        if keyed_write.is_some() && local_claim.is_none()
            || self.check_update_growth(target_session, operation).is_err()
        {
            return Err(AttemptError::MustWait(RequestWaitReason::NeedsAsyncHandling));
        }
        let context = RequestContext { namespace, target_session, operation };
        let attempt = || {
            self.coordinator
                .attempt_request(context, |record, token| encode_read(record, token, &target_session.key))
        };
        let attempted = match &local_claim {
            Some(claim) => claim.run(attempt),
            None => attempt(),
        };
        let outcome = match attempted {
            Ok(outcome) => Ok(outcome),
            Err(AttemptError::Failed(failure)) => Err(failure),
            // A retry could overtake the request while it waits.
            Err(AttemptError::MustWait(_)) if local_claim.is_some() => {
                return Err(AttemptError::MustWait(RequestWaitReason::NeedsAsyncHandling));
            }
            Err(AttemptError::MustWait(wait)) => {
                return Err(AttemptError::MustWait(RequestWaitReason::CoordinatorMustWait(
                    target_session,
                    wait,
                )));
            }
        };
        self.record_request_metrics(method, outcome.as_ref().err(), started_at);
        Ok(SessionResponse {
            outcome: outcome?,
            session_key: target_session.key,
            replica_id: self.replica_id(),
            new_session_id: String::new(),
        })
    }

    /// Completes a request for which `attempt_request` returned `MustWait(wait)`. For a request that has not
    /// been attempted, pass [`RequestWaitReason::NeedsAsyncHandling`].
    pub async fn resume_request(
        &self,
        permit: &RequestPermit<'_>,
        request: SessionRequest,
        wait: RequestWaitReason,
        timeout: Option<Duration>,
    ) -> Result<SessionResponse, Failure> {
        self.resume_request_with(permit, request, IdOptions::default(), wait, timeout).await
    }

    /// Unstable. Like [`Self::resume_request`], with the options of a request that issues an ID.
    #[doc(hidden)]
    pub async fn resume_request_with(
        &self,
        permit: &RequestPermit<'_>,
        mut request: SessionRequest,
        id_options: IdOptions,
        wait: RequestWaitReason,
        timeout: Option<Duration>,
    ) -> Result<SessionResponse, Failure> {
        let method = request.method();
        permit.require_role(session_method(method).role)?;
        let _in_flight = permit
            .caller()
            .acquire_concurrent_request_permit(permit.priority())
            .map_err(|failure| self.record_rejection(method, failure))?;
        if method == RequestMethod::Create {
            self.check_quota(permit).map_err(|failure| self.record_rejection(method, failure))?;
        }
        self.admit_creation(&request, timeout)
            .await
            .map_err(|failure| self.record_rejection(method, failure))?;
        let entry = Self::begin_audit_log_entry(permit, &request)?;

        let started_at = self.coordinator.env.clock.monotonic();
        let namespace = permit.namespace();
        let source = request.source;
        let is_retry = || self.is_retry_of_applied_write(namespace, &request);
        let response = match self.choose_admission_mode(source, is_retry) {
            Ok(admission) => {
                self.run_with_admission(permit, admission, timeout, |deadline| {
                    self.dispatch_request(namespace, &mut request, id_options, wait, deadline)
                })
                .await
            }
            Err(failure) => Err(failure),
        };
        self.record_request_metrics(method, response.as_ref().err(), started_at);
        if let Some(entry) = entry {
            self.finish_audit_log_entry(permit, entry, &request, &response);
        }
        response
    }

    /// A creation waits at the gate only now, because its lane depends on its content.
    async fn admit_creation(
        &self,
        request: &SessionRequest,
        timeout: Option<Duration>,
    ) -> Result<(), Failure> {
        let (Ok(SessionOperation::Create(create)), RequestSource::Client) =
            (&request.operation, request.source)
        else {
            return Ok(());
        };
        let growth = Growth::of_creation(&create.changes.changes);
        let lane = if growth == Growth::Login { Lane::Login } else { Lane::Anonymous };
        self.coordinator.gate.enter(lane, timeout).await?;
        self.coordinator.growth.check(|| Some(growth))
    }

    /// Call this after claiming the write, because rejecting a retry would deny that its first attempt was applied.
    pub(super) fn check_update_growth(
        &self,
        target: RequestedSession,
        operation: &SessionOperation,
    ) -> Result<(), Failure> {
        self.coordinator.growth.check(|| {
            let (changes, options) = match operation {
                SessionOperation::Update(update) => (&update.requested_update().changes, &update.options),
                SessionOperation::Rotate(rotate) => (&rotate.changes.changes, &rotate.options),
                _ => return None,
            };
            let key = &options.idempotency_key;
            Growth::of_update(changes)
                .filter(|_| key.is_empty() || !self.coordinator.has_applied_write(target, key))
        })
    }

    fn check_quota(&self, permit: &RequestPermit<'_>) -> Result<(), Failure> {
        permit.caller().check_session_quota(permit.namespace(), || {
            let NamespaceUsage { sessions, bytes } =
                self.coordinator.engine.namespace_usage(permit.namespace());
            (sessions, bytes)
        })
    }

    /// Decides whether and how to accept a request, based on this node's readiness. A node that is not ready
    /// accepts only retries of writes that it has already applied.
    pub(super) fn choose_admission_mode(
        &self,
        source: RequestSource,
        is_retry: impl FnOnce() -> bool,
    ) -> Result<InFlightLimitMode, Failure> {
        match self.coordinator.check_ready() {
            Ok(()) => Ok(InFlightLimitMode::CountsTowardLimit),
            Err(_) if is_retry() => Ok(InFlightLimitMode::RetryOfAppliedWrite),
            // This error makes the forwarding node try the next replica.
            Err(_) if source == RequestSource::Peer => {
                Err(Failure::new(Reason::NoReplica, "the replica is not ready to serve requests"))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Runs a request with a deadline. `admission` determines whether the request counts against the node's
    /// limit on concurrent requests.
    pub(super) async fn run_with_admission<T, Work: Future<Output = Result<T, Failure>>>(
        &self,
        permit: &RequestPermit<'_>,
        admission: InFlightLimitMode,
        timeout: Option<Duration>,
        work: impl FnOnce(Deadline) -> Work,
    ) -> Result<T, Failure> {
        match admission {
            InFlightLimitMode::CountsTowardLimit => {
                self.coordinator.run_through_read_stall(permit.priority(), timeout, work).await
            }
            InFlightLimitMode::RetryOfAppliedWrite => self.coordinator.run_with_deadline(timeout, work).await,
        }
    }

    pub(super) fn is_retry_of_applied_write(&self, namespace: &str, request: &SessionRequest) -> bool {
        let Some(key) = request.operation.as_ref().ok().and_then(SessionOperation::key_for_retry_detection)
        else {
            return false;
        };
        let target = self.locate_session(namespace, &request.session_id);
        target.is_ok_and(|target| self.coordinator.has_applied_write(target, key))
    }
}

/// Whether an accepted request counts against this node's limit on in-flight requests.
pub(super) enum InFlightLimitMode {
    /// The request takes one of the node's in-flight slots.
    CountsTowardLimit,
    /// The request retries a write that this node has already applied, so it is accepted although the node is
    /// not ready. It takes no in-flight slot, and returns the original write's outcome.
    RetryOfAppliedWrite,
}
