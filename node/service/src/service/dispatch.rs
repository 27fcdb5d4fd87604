//! Routes an admitted request to a node that stores its session, and runs it there.

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::Method;
use sojourn_model::session::SecretHash;

use super::create::NewPlace;
use super::{Origin, Request, Response, Service, Wait, ids};
use crate::coordinator::{self, Call, Deadline, Operation, Place, Target, check_namespace};

impl Service {
    /// Continues a request after its first attempt. The routing future is boxed, so that requests that only
    /// wait locally have a small future.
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

    /// Runs a request on this node, or forwards it if this node does not serve the partition or is still
    /// catching up.
    async fn route(
        &self,
        namespace: &str,
        request: &mut Request,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        // Only this node remembers the outcome of a write that it has applied, so a retry must stay here.
        let is_behind =
            !self.coordinator.engine.is_current() && !self.is_retry_of_applied_write(namespace, request);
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
        let router = &self.coordinator.router;
        let mut new = None;
        let (partition, place) = match operation {
            Operation::Create(create) => {
                match self.place_new(namespace, session_id, create, *origin).await? {
                    NewPlace::Here(id, target) => {
                        new = Some((id, target));
                        ((!create.is_new_id).then_some(target.partition), Place::Here)
                    }
                    NewPlace::There(replicas) => (None, Place::There(replicas)),
                }
            }
            _ => {
                let partition = self.target(namespace, session_id)?.partition;
                (Some(partition), router.place(partition))
            }
        };
        if let Place::There(replicas) = place {
            return self.forward(namespace, session_id, operation, replicas, *origin, deadline).await;
        }
        if is_behind {
            // A generated ID can belong to any partition, so any serving node can take that request.
            let others =
                partition.map_or_else(|| router.others(), |partition| router.other_replicas(partition));
            match self.forward(namespace, session_id, operation, others, *origin, deadline).await {
                // No replica ran the request, for example because the whole region is starting. Wait to catch
                // up, and run it here.
                Err(failure) if failure.reason() == Reason::NoReplica && *origin == Origin::Client => {
                    self.coordinator
                        .wait_until_current(deadline.left_to_wait(&*self.coordinator.env.clock))
                        .await?;
                }
                response => return response,
            }
        }
        match new {
            Some((id, target)) => self.run_issuing(Call { namespace, target, operation }, id, deadline).await,
            None => self.run_by_any_secret(namespace, session_id, operation, deadline).await,
        }
    }

    /// Runs an operation with the session key from each ID secret in turn, until one of them finds the
    /// session.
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
                // The lookup covered only this session key. Other nodes may store the session under the key
                // from another secret.
                Err(failure) if failure.reason() == Reason::SessionNotFound => {
                    denied.get_or_insert(failure);
                }
                response => return response,
            }
        }
        Err(denied.unwrap_or_else(Failure::not_found))
    }

    /// Runs an operation on this node. For a rotation, also generates the new session ID.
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

    /// Runs an operation that issues a new session ID. The client receives the ID whenever the write was
    /// applied, even with an error.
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
