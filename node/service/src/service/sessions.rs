//! The entry points for single-session requests: `attempt`, and `resume` after a wait.

use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::Method;
use sojourn_model::session::{DecodeError, Key};
use sojourn_storage::engine::Tally;

use super::audit::is_audited;
use super::guard::method_grant;
use super::{Origin, Permit, Request, Response, Service};
use crate::coordinator::{self, Attempt, Call, Deadline, LiveRecord, Operation, Stop, Target};

/// What a request must wait for after its first attempt. The attempt has changed nothing.
pub enum Wait {
    /// The request needs the slow path: in-flight slots, the quota check, the audit log, or forwarding to
    /// another node.
    Dispatch,
    /// This node stores the session, and the coordinator must perform this wait.
    Local(Target, coordinator::Wait),
}

impl Service {
    /// Completes a request from memory, or returns what it must wait for. A pipeline message is a batch of
    /// these attempts.
    ///
    /// For a read, `encode_read` receives the record, the causal token and the session key, so that a front
    /// end can encode them without a copy.
    pub fn attempt<R>(
        &self,
        permit: &Permit<'_>,
        request: &Request,
        show: impl FnOnce(LiveRecord<'_>, &[u8], &Key) -> Result<R, DecodeError>,
    ) -> Attempt<Response<R>, Wait> {
        let method = request.method();
        permit.require(method_grant(method).1)?;
        // Audited and malformed requests always take the slow path, because only `resume` writes audit
        // entries.
        let Some(operation) = request.operation.as_ref().ok().filter(|_| !is_audited(request)) else {
            return Err(Stop::Wait(Wait::Dispatch));
        };
        let began = self.coordinator.env.clock.monotonic();
        let namespace = permit.namespace();
        let target = self.target_here(namespace, &request.session_id).ok_or(Stop::Wait(Wait::Dispatch))?;
        let call = Call { namespace, target, operation };
        let outcome = match self.coordinator.attempt(call, |record, token| show(record, token, &target.key)) {
            Ok(outcome) => Ok(outcome),
            Err(Stop::Failed(failure)) => Err(failure),
            Err(Stop::Wait(wait)) => return Err(Stop::Wait(Wait::Local(target, wait))),
        };
        self.observe(method, outcome.as_ref().err(), began);
        Ok(Response {
            outcome: outcome?,
            key: target.key,
            replica_id: self.replica_id(),
            session_id: String::new(),
        })
    }

    /// Completes a request after its attempt returned `wait`. For a request that has not been attempted, pass
    /// [`Wait::Dispatch`].
    pub async fn resume(
        &self,
        permit: &Permit<'_>,
        mut request: Request,
        wait: Wait,
        timeout: Option<Duration>,
    ) -> Result<Response, Failure> {
        let method = request.method();
        permit.require(method_grant(method).1)?;
        let _in_flight = permit.caller().enter().map_err(|failure| self.rejected(method, failure))?;
        if method == Method::Create {
            self.check_quota(permit).map_err(|failure| self.rejected(method, failure))?;
        }
        let entry = Self::begin_audit(permit, &request)?;

        let began = self.coordinator.env.clock.monotonic();
        let namespace = permit.namespace();
        let origin = request.origin;
        let is_retry = || self.is_retry_of_applied_write(namespace, &request);
        let response = match self.readiness(origin, is_retry) {
            Ok(admission) => {
                self.admit_to_node(admission, timeout, |deadline| {
                    self.dispatch(namespace, &mut request, wait, deadline)
                })
                .await
            }
            Err(failure) => Err(failure),
        };
        self.observe(method, response.as_ref().err(), began);
        if let Some(entry) = entry {
            self.end_audit(permit, entry, &request, &response);
        }
        response
    }

    fn check_quota(&self, permit: &Permit<'_>) -> Result<(), Failure> {
        permit.caller().admit_session(permit.namespace(), || {
            let Tally { sessions, bytes } = self.coordinator.engine.tally_of(permit.namespace());
            (sessions, bytes)
        })
    }

    /// Decides how to admit a request, based on this node's readiness. A node that is not ready accepts only
    /// retries of writes that it has applied.
    pub(super) fn readiness(
        &self,
        origin: Origin,
        is_retry: impl FnOnce() -> bool,
    ) -> Result<Admission, Failure> {
        match self.coordinator.refuse_if_unready() {
            Ok(()) => Ok(Admission::WithSlot),
            Err(_) if is_retry() => Ok(Admission::RetryOnly),
            // This error makes the forwarding node try the next replica.
            Err(_) if origin == Origin::Peer => {
                Err(Failure::new(Reason::NoReplica, "the replica is not ready to serve requests"))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Runs a request with a deadline, and with an in-flight slot if `admission` requires one.
    pub(super) async fn admit_to_node<T, Work: Future<Output = Result<T, Failure>>>(
        &self,
        admission: Admission,
        timeout: Option<Duration>,
        work: impl FnOnce(Deadline) -> Work,
    ) -> Result<T, Failure> {
        match admission {
            Admission::WithSlot => self.coordinator.admitted(timeout, work).await,
            Admission::RetryOnly => self.coordinator.in_time(timeout, work).await,
        }
    }

    pub(super) fn is_retry_of_applied_write(&self, namespace: &str, request: &Request) -> bool {
        let key = match &request.operation {
            Ok(Operation::Update(update)) => &update.options.idempotency_key,
            Ok(Operation::Rotate(rotate)) => &rotate.options.idempotency_key,
            // Any other operation can be repeated at another node, whatever its outcome was here.
            _ => return false,
        };
        let target = self.target(namespace, &request.session_id);
        !key.is_empty() && target.is_ok_and(|target| self.coordinator.has_done(target, key))
    }
}

/// The mode in which a request is admitted to this node.
pub(super) enum Admission {
    /// The request takes one of the node's in-flight slots.
    WithSlot,
    /// The request is a retry of an applied write. The node is not ready, but still reports that write's
    /// outcome.
    RetryOnly,
}
