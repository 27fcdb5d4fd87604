//! Takes an admitted request to the node that stores its session, and runs it there.

use super::create::NewPlace;
use super::{Request, Response, Service, Wait, ids};
use crate::coordinator::{self, Call, Deadline, Operation, Place, Target, check_namespace};
use crate::session::SecretHash;
use crate::status::{Failure, Reason};
use crate::telemetry::Method;

impl Service {
    /// Continues a request. Routing is boxed, so that requests that only wait for this node have a small future.
    pub(super) async fn dispatch(
        &self,
        namespace: &str,
        request: &mut Request,
        wait: Wait,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        match (wait, &request.operation) {
            (Wait::Local(target, wait), Ok(operation)) => {
                self.run(Call { namespace, target, operation }, wait, deadline).await
            }
            _ => Box::pin(self.route(namespace, request, deadline)).await,
        }
    }

    async fn route(
        &self,
        namespace: &str,
        request: &mut Request,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let Request { origin, session_id, operation } = request;
        let operation = match operation {
            Ok(operation) => operation,
            Err(malformed) => {
                check_namespace(namespace)?;
                if malformed.method != Method::Create {
                    ids::parse(session_id)?;
                }
                return Err(malformed.failure.clone());
            }
        };
        let place = match operation {
            Operation::Create(create) => {
                match self.place_new(namespace, session_id, create, *origin).await? {
                    NewPlace::Here(id, target) => {
                        let call = Call { namespace, target, operation };
                        return self.run_issuing(call, id, deadline).await;
                    }
                    NewPlace::There(replicas) => Place::There(replicas),
                }
            }
            _ => self.coordinator.place(self.target(namespace, session_id)?.partition),
        };
        match place {
            Place::Here => self.run_by_any_secret(namespace, session_id, operation, deadline).await,
            Place::There(replicas) => {
                self.forward(namespace, session_id, operation, replicas, *origin, deadline).await
            }
        }
    }

    /// Runs an operation under the hash of each ID secret until one of them finds the session.
    async fn run_by_any_secret(
        &self,
        namespace: &str,
        id: &str,
        operation: &mut Operation,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let mut denied = None;
        for target in self.candidates(namespace, id).await? {
            match self.run_here(namespace, id, target, operation, deadline).await {
                // Other nodes were asked only for this hash. They may know the session by another one.
                Err(failure) if failure.reason() == Reason::SessionNotFound => {
                    denied.get_or_insert(failure);
                }
                response => return response,
            }
        }
        Err(denied.unwrap_or_else(Failure::not_found))
    }

    async fn run_here(
        &self,
        namespace: &str,
        id: &str,
        target: Target,
        operation: &mut Operation,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let Operation::Rotate(rotate) = operation else {
            return self
                .run(Call { namespace, target, operation }, coordinator::Wait::Admission, deadline)
                .await;
        };
        let first_id = ids::parse(id)?.first;
        let id_secret = self.id_secrets.of(&target.key, namespace, first_id);
        let rng = &self.coordinator.env.rng;
        let secret = ids::new_secret(id_secret, rng, namespace, id, &rotate.options.idempotency_key)?;
        rotate.new_id = SecretHash::of(id_secret, namespace, first_id, &secret);
        let end_if_replaced = rotate.end_if_replaced;

        let call = Call { namespace, target, operation };
        let response = self.run_issuing(call, ids::rotated(first_id, &secret), deadline).await;
        if end_if_replaced
            && response.as_ref().is_err_and(|failure| failure.reason() == Reason::SessionRotated)
        {
            self.coordinator.end_by_replaced_id(namespace, target, deadline).await?;
        }
        response
    }

    /// Runs an operation that gives the session a new ID. The client gets it whenever the write was applied.
    async fn run_issuing(
        &self,
        call: Call<'_>,
        session_id: String,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        match self.run(call, coordinator::Wait::Admission, deadline).await {
            Ok(response) => Ok(Response { session_id, ..response }),
            Err(failure) => Err(failure.with_new_id(&session_id)),
        }
    }

    async fn run(
        &self,
        call: Call<'_>,
        wait: coordinator::Wait,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let outcome = self.coordinator.resume(call, wait, deadline).await?;
        Ok(Response {
            outcome,
            key: call.target.key,
            replica_id: self.replica_id(),
            session_id: String::new(),
        })
    }
}
