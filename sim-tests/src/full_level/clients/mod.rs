//! The simulated clients, which run as tasks on one host per region.

mod administrator;
mod admission;
mod availability;
mod backup;
mod browsers;
mod classify;
mod directory;
mod feed_pauses;
mod load;
mod marked_saves;
mod redis;
mod redis_logins;
mod request;
mod shrinking_sets;
mod state_table;
mod tokens;
pub(super) mod unauthorized;
mod watcher;
mod weeks;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_client::{CausalToken, Client, ClientConfig, Environment, SessionId as Secret, TlsConfig};

use sojourn_proto::directory::v1::Policy;

use self::classify::FailedRequestOutcome;
use self::request::{PlannedRequest, RequestSuccess};
use super::blackboard::{SharedRunState, SimulationPhase, TrackedSession};
use super::certificates::CLUSTER_ID;
use super::config::node_address;
use super::content::NAMESPACE;
use super::direct_client::SingleNodeClient;
use super::faults::has_weeks;
use super::node::SimNode;
use crate::env::{NetworkFaultLayer, SimNetwork};
use crate::internal::plan::{
    Action, CausalTokenChoice, Consistency, Durability, FaultClass, NodeId, Plan, PlannedOperation,
    SessionId, SessionIdChoice, has_redis_workload,
};
use crate::internal::record::{RequestResult, RunEvent, SessionIdVersion};
use crate::internal::recorder::SharedRecorder;
use crate::retry_policy::{may_reach_several_nodes, may_retry_on_other_node};

/// The delay before a client retries a failed step, such as connecting or resolving a replica ID.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How many times a client tries to map a replica ID to its node. The mapping is missing until that node's
/// status has been polled.
const REPLICA_ID_LOOKUP_ATTEMPTS_MAX: u32 = 40;
/// The timeout of the requests that check whether the cluster works again after all faults have ended.
const LIVENESS_REQUEST_TIMEOUT_MS: u64 = 15_000;

/// Returns the name of the host that runs a region's clients.
pub(super) fn client_host_name(region: &str) -> String {
    format!("clients-{region}")
}

/// The configuration and handles that all clients of a region share.
#[derive(Clone)]
pub(super) struct ClientContext {
    pub(super) plan: Arc<Plan>,
    pub(super) recorder: SharedRecorder,
    pub(super) fault_layer: NetworkFaultLayer,
    pub(super) shared_state: Arc<SharedRunState>,
    pub(super) tls: TlsConfig,
    /// The TLS configuration of a client that is not allowed to access the namespace of the simulated
    /// sessions.
    pub(super) unauthorized_tls: TlsConfig,
    pub(super) region_index: usize,
    /// All nodes, including those that faults add later.
    pub(super) nodes: Arc<Mutex<Vec<Arc<SimNode>>>>,
    /// The node of the previous cluster, in plans with the admission workload.
    pub(super) previous_cluster: Option<Arc<SimNode>>,
}

/// A simulated client that sends its requests through the client library.
struct SimClient {
    context: ClientContext,
    /// The client's index in the plan. It is `None` for the extra client that checks whether the cluster
    /// works again after all faults have ended.
    index_in_plan: Option<u16>,
    library_client: Client,
    single_node_clients: BTreeMap<NodeId, SingleNodeClient>,
}

impl ClientContext {
    /// Runs all clients of the region. This future never completes.
    #[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
    pub(super) async fn run_all_clients(self) {
        let shape = &self.plan.shape;
        for number in
            (0..shape.client_count).filter(|number| shape.region_of_client(*number) == self.region_index)
        {
            let context = self.clone();
            tokio::spawn(async move {
                let mut user = SimClient::connect(context, Some(number)).await;
                user.run_planned_operations().await;
            });
        }
        tokio::spawn(load::run_load_generator(self.clone()));
        tokio::spawn(watcher::run_feed_client(self.clone()));
        if self.plan.seed % shape.regions.len() as u64 == self.region_index as u64 {
            tokio::spawn(state_table::run_state_table(self.clone()));
        }
        if self.region_index == 0 && administrator::has_administrator(&self.plan) {
            tokio::spawn(administrator::run_administrator(self.clone()));
        }
        tokio::spawn(unauthorized::run_unauthorized_client(Self {
            tls: self.unauthorized_tls.clone(),
            ..self.clone()
        }));
        if self.plan.faults.iter().any(|planned| planned.fault.class() == FaultClass::Restore) {
            tokio::spawn(backup::run_backup_and_restore_client(self.clone()));
        }
        if shape.redis_web_users_per_region > 0 {
            tokio::spawn(browsers::run_browsers(self.clone()));
        }
        if let Some(interval_ms) = shape.steady_load_interval_in_region(self.region_index) {
            tokio::spawn(availability::run_availability_probes(self.clone(), interval_ms));
        }
        if has_redis_workload(&self.plan) {
            tokio::spawn(redis::run_redis_clients(self.clone()));
        }
        if self.region_index == 0 && has_weeks(&self.plan) {
            tokio::spawn(weeks::run_site(self.clone()));
        }
        if let Some(previous_cluster) = self.previous_cluster.clone() {
            tokio::spawn(admission::run_admission_races(self.clone(), previous_cluster));
        }
        let mut liveness_client = SimClient::connect(self, None).await;
        liveness_client.run_liveness_check().await;
        std::future::pending::<()>().await;
    }

    fn region_name(&self) -> &str {
        self.plan.shape.regions.get(self.region_index).map_or("", |region| region.name.as_str())
    }

    /// Creates a `Client` and connects it to the cluster, retrying until that succeeds. Its endpoint list
    /// starts with the nodes of the local region.
    async fn connect_client(&self, retries: u32, seed: u64) -> Client {
        let network = SimNetwork {
            fault_layer: self.fault_layer.clone(),
            local_host_name: client_host_name(self.region_name()),
            simulates_service_discovery: true,
        };
        let environment = Environment::simulated(Arc::new(network), self.plan.seed ^ seed);
        loop {
            let nodes = self.nodes.lock().clone();
            let (local_nodes, remote_nodes): (Vec<_>, Vec<_>) =
                nodes.iter().partition(|node| node.region_index == self.region_index);
            let endpoints = local_nodes.into_iter().chain(remote_nodes).map(|node| node_address(&node.name));
            let config = ClientConfig::new(endpoints, CLUSTER_ID, self.tls.clone());
            let config = config.region(self.region_name()).streams_per_node(1).retries_max(retries);
            match Client::connect_with(config, environment.clone()).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Returns the node that has the replica ID `replica`. The simulator learns replica IDs by polling the
    /// nodes, so this retries for a limited time before it returns `None`.
    async fn resolve_replica_to_node(&self, replica: u32) -> Option<NodeId> {
        for _ in 0..REPLICA_ID_LOOKUP_ATTEMPTS_MAX {
            if let Some(node) = self.shared_state.progress.lock().nodes_by_replica_id.get(&replica) {
                return Some(*node);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        None
    }
}

impl SimClient {
    async fn connect(context: ClientContext, index_in_plan: Option<u16>) -> Self {
        // Half of the clients disable the library's retries, so that the outcome of their requests is
        // unambiguous.
        let retries = if index_in_plan.is_none_or(may_retry_on_other_node) { 4 } else { 0 };
        let seed = u64::from(index_in_plan.unwrap_or(u16::MAX - context.region_index as u16)) << 40;
        let library_client = context.connect_client(retries, seed).await;
        if index_in_plan == Some(0) {
            set_session_limit_policy(&library_client, context.plan.shape.sessions_per_principal_max).await;
            if unauthorized::is_denied_by_cluster(&context.plan) {
                unauthorized::restrict_grants(&library_client).await;
                context.recorder.record(RunEvent::AdministratorGotResponse { rpc: "access.SetGrants" });
            }
        }
        context.shared_state.progress.lock().connected_client_count += 1;
        Self { context, index_in_plan, library_client, single_node_clients: BTreeMap::new() }
    }

    /// Sends this client's planned requests sequentially, each no earlier than its planned time. Skips the
    /// remaining requests once fault injection has ended.
    async fn run_planned_operations(&mut self) {
        let blackboard = self.context.shared_state.clone();
        let stage = blackboard.wait_for_phase(|stage| *stage > SimulationPhase::Startup).await;
        let SimulationPhase::FaultInjection { started_at_us } = stage else { return };
        let plan = self.context.plan.clone();
        for (operation_index, operation) in plan.operations.iter().enumerate() {
            if Some(operation.client_index) != self.index_in_plan {
                continue;
            }
            let due_us = started_at_us + operation.at_ms * 1_000;
            let now_us = self.context.recorder.now_us();
            tokio::time::sleep(Duration::from_micros(due_us.saturating_sub(now_us))).await;
            if blackboard.phase() > stage {
                break;
            }
            self.run_operation(operation_index, operation).await;
        }
        blackboard.progress.lock().finished_client_count += 1;
    }

    /// Waits until the cluster has recovered from all faults, and then creates, updates and reads a new
    /// session to check that requests succeed again.
    async fn run_liveness_check(&mut self) {
        let blackboard = self.context.shared_state.clone();
        blackboard.wait_for_phase(|stage| *stage >= SimulationPhase::LivenessCheck).await;
        let plan = self.context.plan.clone();
        let region = self.context.region_index;
        let session = SessionId(plan.shape.session_count + region as u32);
        let actions = [Action::Create, Action::SetAttribute { attribute_index: 0 }, Action::Read];
        for (operation_index, action) in (plan.operations.len() + region * actions.len()..).zip(actions) {
            let operation = PlannedOperation {
                at_ms: 0,
                client_index: u16::MAX,
                session,
                action,
                consistency: Consistency::LocalOne,
                durability: Durability::Synced,
                causal_token: CausalTokenChoice::NewestFromThisClient,
                session_id_choice: SessionIdChoice::Newest,
                is_sent_twice: false,
                timeout_ms: LIVENESS_REQUEST_TIMEOUT_MS,
            };
            self.run_operation(operation_index, &operation).await;
        }
        blackboard.progress.lock().regions_done_with_liveness_check += 1;
    }

    async fn run_operation(&mut self, operation_index: usize, operation: &PlannedOperation) {
        let context = self.context.clone();
        let known = context.shared_state.progress.lock().known_sessions.get(&operation.session).cloned();
        // Skip a creation if the session exists, and any other operation if it does not.
        if known.is_none() != operation.action.is_create() {
            return;
        }
        // A forged token must name a partition, which is unknown until the session has been created.
        if known.is_none() && operation.causal_token == CausalTokenChoice::Forged {
            return;
        }
        match (operation.action, known.as_ref().and_then(|known| known.access_token.clone())) {
            (Action::Introspect, Some(token)) => {
                return self.introspect(operation_index, operation, token).await;
            }
            (Action::Introspect | Action::OidcLogout(_), _) => return,
            _ => {}
        }
        let is_create = operation.action.is_create();
        if is_create && !context.shared_state.progress.lock().sessions_being_created.insert(operation.session)
        {
            return;
        }
        let causal_token = known.as_ref().and_then(|known| self.select_causal_token(operation, known));
        let known = known.as_ref().filter(|_| {
            operation.action.sends_existing_session_id()
                || matches!(operation.action, Action::LogOutOthers { .. })
        });
        let presented_id = known.map_or(SessionIdVersion::Original, |known| {
            known.id_versions.select_id(operation.session_id_choice)
        });
        let session_id = known.and_then(|known| known.session_ids_by_version.get(&presented_id));
        let planned_request = PlannedRequest {
            client: &self.library_client,
            context: &context,
            operation,
            operation_index,
            session_id,
            session_id_version: presented_id,
            causal_token,
        };
        context.recorder.record(RunEvent::RequestSent { operation_index, is_retry: false, presented_id });
        let asked_at_us = context.recorder.now_us();
        let outcome = planned_request.send().await;
        if let Some(reason) =
            outcome.as_ref().err().and_then(|error| classify::reported_ending(error, operation.action))
        {
            context.recorder.record(RunEvent::EndingReported {
                node: None,
                session: operation.session,
                reason,
                asked_at_us,
            });
        }
        let retry_request = planned_request.build_retry_request().filter(|_| operation.is_sent_twice);
        if matches!(outcome, Err(sojourn_client::Error::Rotated(_))) {
            self.mark_id_replaced(operation.session, presented_id);
        }
        let result = self.process_request_outcome(operation_index, operation, outcome).await;
        if is_create {
            context.shared_state.progress.lock().sessions_being_created.remove(&operation.session);
        }
        let acknowledging_node = match &result {
            RequestResult::Acknowledged { node } => Some(*node),
            _ => None,
        };
        context.recorder.record(RunEvent::RequestCompleted { operation_index, is_retry: false, result });
        if let (Some(node), Some(request)) = (acknowledging_node, retry_request) {
            self.retry_on_same_node(operation_index, presented_id, node, request).await;
        }
    }

    fn select_causal_token(
        &self,
        operation: &PlannedOperation,
        known: &TrackedSession,
    ) -> Option<CausalToken> {
        match operation.causal_token {
            _ if !operation.action.uses_causal_tokens() => None,
            CausalTokenChoice::None => None,
            CausalTokenChoice::NewestFromThisClient => {
                known.causal_tokens_by_client.get(&self.index_in_plan.unwrap_or(u16::MAX)).cloned()
            }
            CausalTokenChoice::NewestFromAnyClient => Some(known.newest_causal_token.clone()),
            CausalTokenChoice::Forged => Some(request::forged_causal_token(known.partition)),
        }
    }

    /// Converts a response or an error to the `RequestResult` that the invariant checks use. Also saves the
    /// returned session ID and causal token for later requests.
    async fn process_request_outcome(
        &self,
        operation_index: usize,
        operation: &PlannedOperation,
        outcome: Result<RequestSuccess, sojourn_client::Error>,
    ) -> RequestResult {
        let context = &self.context;
        let failure = match outcome {
            Ok(success) => {
                let node = match success.replica_id {
                    Some(replica) => Some(context.resolve_replica_to_node(replica).await),
                    None => None,
                };
                self.save_session_id_and_causal_token(
                    operation_index,
                    operation,
                    success.new_session_id.as_ref(),
                    success.causal_token.as_ref(),
                );
                let Some(node) = node else { return RequestResult::Succeeded };
                let Some(node) = node else { return RequestResult::OutcomeUnknown };
                return match success.observed_session {
                    Some(observed) => RequestResult::Read { node, observed },
                    None => RequestResult::Acknowledged { node },
                };
            }
            Err(error) if !operation.action.is_write() => classify::classify_read_error(&error),
            Err(error) => {
                if let sojourn_client::Error::Partial(partial) = &error
                    && operation.action.is_create()
                {
                    // The session was created despite the error, and will be replicated.
                    self.save_session_id_and_causal_token(
                        operation_index,
                        operation,
                        partial.new_id.as_ref(),
                        Some(&partial.token),
                    );
                }
                let may_retry =
                    self.index_in_plan.is_none_or(|client| may_reach_several_nodes(client, operation.action));
                classify::classify_write_error(&error, may_retry)
            }
        };
        match failure {
            FailedRequestOutcome::Rejected(rejection) => RequestResult::Rejected(rejection),
            FailedRequestOutcome::PossiblyApplied => RequestResult::OutcomeUnknown,
            FailedRequestOutcome::PartialSuccess(replica) => context
                .resolve_replica_to_node(replica)
                .await
                .map_or(RequestResult::OutcomeUnknown, |node| RequestResult::AppliedButUnconfirmed { node }),
        }
    }

    /// Marks `id` as an outdated ID of `session`, after a node has reported that a rotation replaced it.
    fn mark_id_replaced(&self, session: SessionId, id: SessionIdVersion) {
        if let Some(known) = self.context.shared_state.progress.lock().known_sessions.get_mut(&session) {
            known.id_versions.record_rejected_id(id);
        }
    }

    fn save_session_id_and_causal_token(
        &self,
        operation_index: usize,
        operation: &PlannedOperation,
        id: Option<&Secret>,
        token: Option<&CausalToken>,
    ) {
        let mut state = self.context.shared_state.progress.lock();
        match (id, state.known_sessions.get_mut(&operation.session)) {
            (Some(id), Some(known)) if !operation.action.is_create() => {
                known.add_id_from_rotation(SessionIdVersion::FromRotation(operation_index), id.clone());
            }
            (Some(id), _) => {
                let known = TrackedSession::new(id.clone(), token.cloned().unwrap_or_default());
                state.known_sessions.insert(operation.session, known);
            }
            (None, _) => {}
        }
        if let (Some(known), Some(token)) = (state.known_sessions.get_mut(&operation.session), token) {
            known.newest_causal_token = token.clone();
            known.causal_tokens_by_client.insert(self.index_in_plan.unwrap_or(u16::MAX), token.clone());
        }
    }

    fn connect_to_node(&mut self, node: NodeId) -> Option<(Arc<SimNode>, &SingleNodeClient)> {
        let target = self.context.nodes.lock().get(usize::from(node.0)).cloned()?;
        let client = match self.single_node_clients.entry(node) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => entry
                .insert(SingleNodeClient::new(&client_host_name(self.context.region_name()), &target).ok()?),
        };
        Some((target, client))
    }

    /// Resends an update to the node that applied it, because only that node knows the idempotency key.
    async fn retry_on_same_node(
        &mut self,
        operation_index: usize,
        presented_id: SessionIdVersion,
        node: NodeId,
        request: sojourn_proto::session::v1::UpdateRequest,
    ) {
        let context = self.context.clone();
        let Some((_, direct_client)) = self.connect_to_node(node) else { return };
        context.recorder.record(RunEvent::RequestSent { operation_index, is_retry: true, presented_id });
        let result = match direct_client.update_session(request).await {
            Ok(response) => match context.resolve_replica_to_node(response.replica_id).await {
                Some(node) => RequestResult::Acknowledged { node },
                None => RequestResult::OutcomeUnknown,
            },
            Err(_) => RequestResult::OutcomeUnknown,
        };
        context.recorder.record(RunEvent::RequestCompleted { operation_index, is_retry: true, result });
    }
}

/// Sets the limit on sessions per principal, if `sessions_max` is given. Retries until every node has applied
/// the limit.
async fn set_session_limit_policy(client: &Client, sessions_max: Option<u64>) {
    let Some(sessions_max) = sessions_max else { return };
    let policy = || Policy { sessions_max: Some(sessions_max), ..Policy::default() };
    let set = || {
        let call = client.set_policy(NAMESPACE, "", policy());
        call.consistency(sojourn_client::Consistency::All).durability(sojourn_client::Durability::Synced)
    };
    // Retry, because nodes that are still joining reject the request.
    while set().await.is_err() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
