//! Routes an admitted request to a node that stores its session, and runs it there.

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::session::SessionIdSecretHash;

use super::create::CreateRoute;
use super::request::RoutedRequest;
use super::{
    IdOptions, RequestSource, RequestWaitReason, SessionRequest, SessionRequestService, SessionResponse, ids,
};
use crate::coordinator::{
    self, Deadline, PartitionLocation, RequestContext, RequestedSession, SessionOperation, check_namespace,
};

impl SessionRequestService {
    /// Completes a request that could not be served without waiting.
    ///
    /// If the request has already started on this node's replica, waits for `wait` and resumes it. Otherwise,
    /// routes it to a node that stores the session. The large routing future is boxed to keep this future
    /// small.
    pub(super) async fn dispatch_request(
        &self,
        namespace: &str,
        request: &mut SessionRequest,
        id_options: IdOptions,
        wait: RequestWaitReason,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        let response = match (wait, &request.operation) {
            (RequestWaitReason::CoordinatorMustWait(target_session, wait), Ok(operation)) => {
                self.run_on_coordinator(
                    RequestContext { namespace, target_session, operation },
                    wait,
                    &id_options,
                    deadline,
                )
                .await
            }
            _ => Box::pin(self.route_request(namespace, request, id_options, deadline)).await,
        }?;
        if request.is_logged_in_afterward() == Some(true) {
            Box::pin(self.wait_until_login_is_listed(namespace, &response, deadline)).await;
        }
        Ok(response)
    }

    /// Runs a request on this node, or forwards it if this node does not serve the partition or is still
    /// catching up.
    async fn route_request(
        &self,
        namespace: &str,
        request: &mut SessionRequest,
        id_options: IdOptions,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        // Other replicas may not know a write that this node has applied, so its retry must stay here.
        let is_behind = !self.coordinator.engine.monitor().is_caught_up()
            && !self.is_retry_of_applied_write(namespace, request);
        let SessionRequest { source, session_id, operation } = request;
        let operation = match operation {
            Ok(operation) => operation,
            Err(malformed) => {
                check_namespace(namespace)?;
                if malformed.method != RequestMethod::Create {
                    ids::parse_session_id(session_id)?;
                }
                return Err(malformed.failure.clone());
            }
        };
        let route = RoutedRequest { namespace, session_id, source: *source, id_options: &id_options };
        let router = &self.coordinator.router;
        let mut new_session = None;
        let (partition, location) = match operation {
            SessionOperation::Create(create) => match self.route_create_request(route, create).await? {
                CreateRoute::Local(id, target_session) => {
                    new_session = Some((id, target_session));
                    ((!create.is_new_id).then_some(target_session.partition), PartitionLocation::Here)
                }
                CreateRoute::Remote(replicas) => (None, PartitionLocation::There(replicas)),
            },
            _ => {
                let partition = self.locate_session(namespace, session_id)?.partition;
                (Some(partition), router.locate_partition(partition))
            }
        };
        if let PartitionLocation::There(replicas) = location {
            return self.forward_request(route, operation, replicas, deadline).await;
        }
        if is_behind {
            // A generated ID can belong to any partition, so any serving node can take that request.
            let other_nodes = partition
                .map_or_else(|| router.other_serving_nodes(), |partition| router.other_replicas(partition));
            match self.forward_request(route, operation, other_nodes, deadline).await {
                // No replica responded, for example because the whole region is starting. Wait to catch
                // up, and run it here.
                Err(failure) if failure.reason() == Reason::NoReplica && *source == RequestSource::Client => {
                    self.coordinator
                        .wait_until_caught_up(deadline.remaining_wait_time(&*self.coordinator.env.clock))
                        .await
                        // `NOT_READY` would hide that a replica may have applied the write.
                        .map_err(|not_ready| {
                            if failure.metadata_value("applied").is_some() { failure } else { not_ready }
                        })?;
                }
                // A logout of an unknown session has left a tombstone, which ends this node's copy too.
                Err(failure)
                    if failure.reason() == Reason::SessionNotFound
                        && !matches!(
                            operation,
                            SessionOperation::Create(_) | SessionOperation::Revoke(_)
                        ) =>
                {
                    for target in self.list_storage_keys_to_try(namespace, session_id).await? {
                        self.coordinator.confirm_forwarded_miss(target).await?;
                    }
                    return Err(failure);
                }
                response => return response,
            }
        }
        let Some((id, target_session)) = new_session else {
            let response = self.run_trying_each_id_hash_secret(route, operation, deadline).await;
            if self.index_secrets.has_several() {
                Box::pin(self.end_duplicates(namespace, session_id)).await;
            }
            return response;
        };
        let context = RequestContext { namespace, target_session, operation };
        match context.operation {
            SessionOperation::Create(create) if id_options.switched_at_ms != 0 => {
                let route = RoutedRequest { session_id: &id, ..route };
                let response = Box::pin(self.adopt_session(route, target_session, create, deadline)).await?;
                self.confirm_new_id(context, &response.outcome, deadline).await?;
                Ok(response)
            }
            _ => self.run_operation_with_new_session_id(context, id, &id_options, deadline).await,
        }
    }

    /// Runs an operation on each record key that the session ID may hash to, until the session is found.
    /// An ID has several possible keys if the cluster has several index secrets.
    async fn run_trying_each_id_hash_secret(
        &self,
        route: RoutedRequest<'_>,
        operation: &mut SessionOperation,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        let targets = self.list_storage_keys_to_try(route.namespace, route.session_id).await?;
        // A logout can succeed without a record, so its success does not show which key is the session's.
        let needs_every_key = match (&*operation, &targets[..]) {
            (SessionOperation::Revoke(_), [first, _, ..]) => {
                matches!(self.coordinator.engine.read(first.key).await, Ok(None))
            }
            _ => false,
        };
        let mut result = None;
        for &target in &targets {
            match self.run_operation_at_most_once(route, target, operation, deadline).await {
                // The lookup covered only this session key. Other nodes may store the session under the key
                // from another secret.
                Err(failure) if failure.reason() == Reason::SessionNotFound => {
                    result.get_or_insert(Err(failure));
                }
                Ok(response) if needs_every_key => result = Some(Ok(response)),
                response => return response,
            }
        }
        if let (Some(Err(_)), SessionOperation::Revoke(revoke)) = (&result, &*operation) {
            let revoke = self.coordinator.revoke_unknown_session(route.namespace, &targets, revoke, deadline);
            let found = Box::pin(revoke).await?;
            return Box::pin(self.run_operation_locally(route, found, operation, deadline)).await;
        }
        result.unwrap_or_else(|| Err(Failure::not_found()))
    }

    /// Runs an operation on this node. For a rotation, also generates the new session ID.
    pub(super) async fn run_operation_locally(
        &self,
        route: RoutedRequest<'_>,
        target_session: RequestedSession,
        operation: &mut SessionOperation,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        let RoutedRequest { namespace, session_id: id, id_options, .. } = route;
        let SessionOperation::Rotate(rotate) = operation else {
            return self
                .run_on_coordinator(
                    RequestContext { namespace, target_session, operation },
                    coordinator::WaitReason::AdmissionControl,
                    id_options,
                    deadline,
                )
                .await;
        };
        let first_id = ids::parse_session_id(id)?.id_at_creation;
        let id_secret = &self.index_secrets.load().secret_for_key(&target_session.key, namespace, first_id);
        let rng = &self.coordinator.env.rng;
        let mut secret = ids::generate_secret_for_rotated_id(
            id_secret,
            rng,
            namespace,
            id,
            &rotate.options.idempotency_key,
        )?;
        let new_id = ids::format_rotated_id(
            first_id,
            if id_options.is_short { ids::shorten_secret(&mut secret) } else { &secret },
        );
        rotate.new_id = SessionIdSecretHash::derive(id_secret, namespace, first_id, &secret);
        let revoke_if_replaced = rotate.revoke_if_old_id_presented;

        let context = RequestContext { namespace, target_session, operation };
        let response = self.run_operation_with_new_session_id(context, new_id, id_options, deadline).await;
        match response {
            Err(failure) if failure.reason() == Reason::NotAsExpected => {
                Err(Failure::new(Reason::NotAsExpected, "the session's login differs from changes.set_auth"))
            }
            Err(failure) if revoke_if_replaced => Err(self
                .coordinator
                .end_session_if_id_was_reused(namespace, target_session, failure, deadline)
                .await),
            response => response,
        }
    }

    pub(super) async fn run_on_coordinator(
        &self,
        context: RequestContext<'_>,
        wait: coordinator::WaitReason,
        id_options: &IdOptions,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        let outcome = self
            .coordinator
            .resume_request_with(context, wait, id_options.requires_same_login, deadline)
            .await?;
        Ok(SessionResponse {
            outcome,
            session_key: context.target_session.key,
            replica_id: self.replica_id(),
            new_session_id: String::new(),
        })
    }
}
