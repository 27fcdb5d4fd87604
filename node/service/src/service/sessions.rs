//! The entry points for single-session requests: `attempt_request`, and `resume_request` after a wait.

use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::Method;
use sojourn_model::session::{DecodeError, Key};
use sojourn_storage::engine::NamespaceUsage;

use super::audit::is_audited;
use super::permit::method_path_and_role;
use super::{Permit, Request, RequestSource, Response, Service};
use crate::coordinator::{
    self, Attempt, AttemptError, Deadline, LiveRecord, Operation, RequestContext, Target,
};

/// What a request must wait for after its first attempt. The attempt has changed nothing.
pub enum Wait {
    /// The request must take the slow path, which handles in-flight slots, quotas, the audit log, and
    /// forwarding to another node.
    Dispatch,
    /// This node stores the session, but its coordinator must wait, for example for a disk read.
    Local(Target, coordinator::Wait),
}

impl Service {
    /// Tries to complete a request without waiting. If that is not possible, returns what the request must
    /// wait for.
    ///
    /// For a read, `encode_read` receives the record, the causal token and the session key, so that a front
    /// end can encode them without a copy.
    pub fn attempt<R>(
        &self,
        permit: &Permit<'_>,
        request: &Request,
        encode_read: impl FnOnce(LiveRecord<'_>, &[u8], &Key) -> Result<R, DecodeError>,
    ) -> Attempt<Response<R>, Wait> {
        let method = request.method();
        permit.require_role(method_path_and_role(method).1)?;
        // Audited and malformed requests always take the slow path, because only `resume_request` writes
        // audit entries.
        let Some(operation) = request.operation.as_ref().ok().filter(|_| !is_audited(request)) else {
            return Err(AttemptError::Wait(Wait::Dispatch));
        };
        let started_at = self.coordinator.env.clock.monotonic();
        let namespace = permit.namespace();
        let target = self
            .resolve_local_target(namespace, &request.session_id)
            .ok_or(AttemptError::Wait(Wait::Dispatch))?;
        let context = RequestContext { namespace, target, operation };
        let outcome = match self
            .coordinator
            .attempt(context, |record, token| encode_read(record, token, &target.key))
        {
            Ok(outcome) => Ok(outcome),
            Err(AttemptError::Failed(failure)) => Err(failure),
            Err(AttemptError::Wait(wait)) => return Err(AttemptError::Wait(Wait::Local(target, wait))),
        };
        self.record_request(method, outcome.as_ref().err(), started_at);
        Ok(Response {
            outcome: outcome?,
            key: target.key,
            replica_id: self.replica_id(),
            session_id: String::new(),
        })
    }

    /// Completes a request after its attempt returned `wait`. For a request that has not been attempted, pass
    /// [`RequestWaitReason::SlowPath`].
    pub async fn resume(
        &self,
        permit: &Permit<'_>,
        mut request: Request,
        wait: Wait,
        timeout: Option<Duration>,
    ) -> Result<Response, Failure> {
        let method = request.method();
        permit.require_role(method_path_and_role(method).1)?;
        let _in_flight = permit
            .caller()
            .acquire_in_flight_slot()
            .map_err(|failure| self.record_rejection(method, failure))?;
        if method == Method::Create {
            self.check_quota(permit).map_err(|failure| self.record_rejection(method, failure))?;
        }
        let entry = Self::begin_audit(permit, &request)?;

        let started_at = self.coordinator.env.clock.monotonic();
        let namespace = permit.namespace();
        let origin = request.source;
        let is_retry = || self.is_retry_of_applied_write(namespace, &request);
        let response = match self.choose_admission(origin, is_retry) {
            Ok(admission) => {
                self.run_with_admission(admission, timeout, |deadline| {
                    self.dispatch(namespace, &mut request, wait, deadline)
                })
                .await
            }
            Err(failure) => Err(failure),
        };
        self.record_request(method, response.as_ref().err(), started_at);
        if let Some(entry) = entry {
            self.finish_audit(permit, entry, &request, &response);
        }
        response
    }

    fn check_quota(&self, permit: &Permit<'_>) -> Result<(), Failure> {
        permit.caller().admit_session(permit.namespace(), || {
            let NamespaceUsage { sessions, bytes } =
                self.coordinator.engine.namespace_usage(permit.namespace());
            (sessions, bytes)
        })
    }

    /// Decides whether and how to accept a request, based on this node's readiness. A node that is not ready
    /// accepts only retries of writes that it has already applied.
    pub(super) fn choose_admission(
        &self,
        origin: RequestSource,
        is_retry: impl FnOnce() -> bool,
    ) -> Result<AdmissionMode, Failure> {
        match self.coordinator.check_ready() {
            Ok(()) => Ok(AdmissionMode::WithSlot),
            Err(_) if is_retry() => Ok(AdmissionMode::RetryOnly),
            // This error makes the forwarding node try the next replica.
            Err(_) if origin == RequestSource::Peer => {
                Err(Failure::new(Reason::NoReplica, "the replica is not ready to serve requests"))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Runs a request with a deadline, and with an in-flight slot if `admission` requires one.
    pub(super) async fn run_with_admission<T, Work: Future<Output = Result<T, Failure>>>(
        &self,
        admission: AdmissionMode,
        timeout: Option<Duration>,
        work: impl FnOnce(Deadline) -> Work,
    ) -> Result<T, Failure> {
        match admission {
            AdmissionMode::WithSlot => self.coordinator.run_admitted(timeout, work).await,
            AdmissionMode::RetryOnly => self.coordinator.run_with_deadline(timeout, work).await,
        }
    }

    pub(super) fn is_retry_of_applied_write(&self, namespace: &str, request: &Request) -> bool {
        let key = match &request.operation {
            Ok(Operation::Update(update)) => &update.options.idempotency_key,
            Ok(Operation::Rotate(rotate)) => &rotate.options.idempotency_key,
            // Any other operation can be repeated at another node, whatever its outcome was here.
            _ => return false,
        };
        let target = self.resolve_target(namespace, &request.session_id);
        !key.is_empty() && target.is_ok_and(|target| self.coordinator.has_applied_write(target, key))
    }
}

/// The mode in which a request is admitted to this node.
pub(super) enum AdmissionMode {
    /// The request takes one of the node's in-flight slots.
    WithSlot,
    /// The node is not ready, but the request is a retry of a write that it has applied. The request runs
    /// without an in-flight slot, and returns that write's outcome.
    RetryOnly,
}
