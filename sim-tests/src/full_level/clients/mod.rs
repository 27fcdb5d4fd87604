//! The simulated clients, which run as tasks on one host per region.

mod backup;
mod browsers;
mod classify;
mod load;
mod redis;
mod request;
pub(super) mod unauthorized;
mod watcher;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_client::{CausalToken, Client, ClientConfig, Environment, SessionId as Secret, TlsConfig};
use sojourn_proto::directory::v1::Policy;

use self::classify::FailureKind;
use self::request::{PlannedRequest, RequestSuccess};
use super::blackboard::{Blackboard, KnownSession, RunStage};
use super::certificates::CLUSTER_ID;
use super::config::node_address;
use super::content::NAMESPACE;
use super::direct_client::DirectClient;
use super::node::SimNode;
use crate::env::{NetworkFaultLayer, SimNetwork};
use crate::plan::{
    Action, Consistency, Durability, FaultClass, IdChoice, NodeId, Plan, PlannedOperation, SessionId,
    TokenChoice, has_redis_workload,
};
use crate::record::{IdVersion, RequestResult, RunEvent, SharedRecorder};
use crate::retry_policy::may_retry_on_other_node;

/// The delay before a client retries a failed step, such as connecting or resolving a replica ID.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How many times a client tries to map a replica ID to its node. The mapping is missing until that node's
/// status has been polled.
const RESOLVE_ATTEMPTS_MAX: u32 = 40;
/// The timeout of the requests that check whether the cluster works again after all faults have ended.
const LIVENESS_TIMEOUT_MS: u64 = 15_000;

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
    pub(super) blackboard: Arc<Blackboard>,
    pub(super) tls: TlsConfig,
    /// The TLS configuration of a client that is not allowed to access the namespace of the simulated
    /// sessions.
    pub(super) unauthorized_tls: TlsConfig,
    pub(super) region: usize,
    /// All nodes, including those that faults add later.
    pub(super) nodes: Arc<Mutex<Vec<Arc<SimNode>>>>,
}

/// A simulated client that sends its requests through the client library.
struct SimClient {
    context: ClientContext,
    /// The client's index in the plan. It is `None` for the extra client that checks whether the cluster
    /// works again after all faults have ended.
    index: Option<u16>,
    client: Client,
    direct_clients: BTreeMap<NodeId, DirectClient>,
}

impl ClientContext {
    /// Runs all clients of the region. This future never completes.
    #[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
    pub(super) async fn run(self) {
        let shape = &self.plan.shape;
        for number in (0..shape.clients).filter(|number| shape.region_of_client(*number) == self.region) {
            let context = self.clone();
            tokio::spawn(async move {
                let mut user = SimClient::connect(context, Some(number)).await;
                user.run_planned_operations().await;
            });
        }
        tokio::spawn(load::run_load_generator(self.clone()));
        tokio::spawn(watcher::run_feed_client(self.clone()));
        tokio::spawn(unauthorized::run_unauthorized_client(Self {
            tls: self.unauthorized_tls.clone(),
            ..self.clone()
        }));
        if self.plan.faults.iter().any(|planned| planned.fault.class() == FaultClass::Restore) {
            tokio::spawn(backup::run_backup_operator(self.clone()));
        }
        if shape.redis_browsers > 0 {
            tokio::spawn(browsers::run_browsers(self.clone()));
        }
        if has_redis_workload(&self.plan) {
            tokio::spawn(redis::run(self.clone()));
        }
        let mut liveness_client = SimClient::connect(self, None).await;
        liveness_client.run_liveness_operations().await;
        std::future::pending::<()>().await;
    }

    fn region_name(&self) -> &str {
        self.plan.shape.regions.get(self.region).map_or("", |region| region.name.as_str())
    }

    /// Creates a `Client` and connects it to the cluster, retrying until that succeeds. Its endpoint list
    /// starts with the nodes of the local region.
    async fn connect(&self, retries: u32, seed: u64) -> Client {
        let network = SimNetwork {
            fault_layer: self.fault_layer.clone(),
            host: client_host_name(self.region_name()),
            follows_moves: true,
        };
        let environment = Environment::simulated(Arc::new(network), self.plan.seed ^ seed);
        loop {
            let nodes = self.nodes.lock().clone();
            let (local_nodes, remote_nodes): (Vec<_>, Vec<_>) =
                nodes.iter().partition(|node| node.region == self.region);
            let endpoints = local_nodes.into_iter().chain(remote_nodes).map(|node| node_address(&node.name));
            let config = ClientConfig::new(endpoints, CLUSTER_ID, self.tls.clone());
            let config = config.region(self.region_name()).streams_per_node(1).retries_max(retries);
            match Client::connect_with(config, environment.clone()).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Returns the node with the replica ID `replica`. If no status poll has reported that ID yet, waits a
    /// limited time and then returns `None`.
    async fn resolve_replica(&self, replica: u32) -> Option<NodeId> {
        for _ in 0..RESOLVE_ATTEMPTS_MAX {
            if let Some(node) = self.blackboard.state.lock().nodes_by_replica_id.get(&replica) {
                return Some(*node);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        None
    }
}

impl SimClient {
    async fn connect(context: ClientContext, index: Option<u16>) -> Self {
        // Half of the clients disable the library's retries, so that the outcome of their requests is
        // unambiguous.
        let retries = if index.is_none_or(may_retry_on_other_node) { 4 } else { 0 };
        let seed = u64::from(index.unwrap_or(u16::MAX - context.region as u16)) << 40;
        let client = context.connect(retries, seed).await;
        if index == Some(0) {
            set_policy(&client, context.plan.shape.sessions_max).await;
        }
        context.blackboard.state.lock().clients_connected += 1;
        Self { context, index, client, direct_clients: BTreeMap::new() }
    }

    /// Sends this client's planned requests sequentially, each no earlier than its planned time. Skips the
    /// remaining requests once fault injection has ended.
    async fn run_planned_operations(&mut self) {
        let blackboard = self.context.blackboard.clone();
        let stage = blackboard.wait_for_stage(|stage| *stage > RunStage::Start).await;
        let RunStage::Chaos { started_us } = stage else { return };
        let plan = self.context.plan.clone();
        for (operation_index, operation) in plan.operations.iter().enumerate() {
            if Some(operation.client) != self.index {
                continue;
            }
            let due_us = started_us + operation.at_ms * 1_000;
            let now_us = self.context.recorder.now_us();
            tokio::time::sleep(Duration::from_micros(due_us.saturating_sub(now_us))).await;
            if blackboard.stage() > stage {
                break;
            }
            self.run_operation(operation_index, operation).await;
        }
        blackboard.state.lock().clients_done += 1;
    }

    /// Waits until the cluster has recovered from all faults, and then creates, updates and reads a new
    /// session to check that requests succeed again.
    async fn run_liveness_operations(&mut self) {
        let blackboard = self.context.blackboard.clone();
        blackboard.wait_for_stage(|stage| *stage >= RunStage::Liveness).await;
        let plan = self.context.plan.clone();
        let region = self.context.region;
        let session = SessionId(plan.shape.sessions + region as u32);
        let actions = [Action::Create, Action::Set { field: 0 }, Action::Read];
        for (operation_index, action) in (plan.operations.len() + region * actions.len()..).zip(actions) {
            let operation = PlannedOperation {
                at_ms: 0,
                client: u16::MAX,
                session,
                action,
                consistency: Consistency::LocalOne,
                durability: Durability::Synced,
                token: TokenChoice::Own,
                shows: IdChoice::Newest,
                repeated: false,
                timeout_ms: LIVENESS_TIMEOUT_MS,
            };
            self.run_operation(operation_index, &operation).await;
        }
        blackboard.state.lock().liveness_regions_done += 1;
    }

    async fn run_operation(&mut self, operation_index: usize, operation: &PlannedOperation) {
        let context = self.context.clone();
        let known = context.blackboard.state.lock().sessions.get(&operation.session).cloned();
        // Skip a creation if the session exists, and any other operation if it does not.
        if known.is_none() != (operation.action == Action::Create) {
            return;
        }
        // A forged token must name a partition, which is unknown until the session has been created.
        if known.is_none() && operation.token == TokenChoice::Forged {
            return;
        }
        let is_create = operation.action == Action::Create;
        if is_create && !context.blackboard.state.lock().pending_creations.insert(operation.session) {
            return;
        }
        let token = known.as_ref().and_then(|known| self.select_token(operation, known));
        let known = known.as_ref().filter(|_| operation.action.presents_id());
        let presented_id = known.map_or(IdVersion::Original, |known| known.ids.select(operation.shows));
        let id = known.and_then(|known| known.secrets.get(&presented_id));
        let call = PlannedRequest {
            client: &self.client,
            shape: &context.plan.shape,
            operation,
            operation_index,
            id,
            id_version: presented_id,
            token,
        };
        context.recorder.record(RunEvent::RequestSent {
            operation: operation_index,
            is_retry: false,
            presented_id,
        });
        let outcome = call.send().await;
        let retry_request = call.build_retry().filter(|_| operation.repeated);
        if matches!(outcome, Err(sojourn_client::Error::Rotated(_))) {
            self.mark_id_replaced(operation.session, presented_id);
        }
        let result = self.process_outcome(operation_index, operation, outcome).await;
        if is_create {
            context.blackboard.state.lock().pending_creations.remove(&operation.session);
        }
        let acknowledging_node = match &result {
            RequestResult::Acknowledged { node } => Some(*node),
            _ => None,
        };
        context.recorder.record(RunEvent::RequestCompleted {
            operation: operation_index,
            is_retry: false,
            result,
        });
        if let (Some(node), Some(request)) = (acknowledging_node, retry_request) {
            self.retry_on_same_node(operation_index, presented_id, node, request).await;
        }
    }

    fn select_token(&self, operation: &PlannedOperation, known: &KnownSession) -> Option<CausalToken> {
        match operation.token {
            TokenChoice::None => None,
            TokenChoice::Own => known.client_tokens.get(&self.index.unwrap_or(u16::MAX)).cloned(),
            TokenChoice::Newest => Some(known.newest_token.clone()),
            TokenChoice::Forged => Some(request::forged_token(known.partition)),
        }
    }

    /// Converts a request's outcome to a `RequestResult` for the run's history. Also stores the session ID
    /// and causal token from the response, for later requests.
    async fn process_outcome(
        &self,
        operation_index: usize,
        operation: &PlannedOperation,
        outcome: Result<RequestSuccess, sojourn_client::Error>,
    ) -> RequestResult {
        let context = &self.context;
        let failure = match outcome {
            Ok(success) => {
                let node = context.resolve_replica(success.replica_id).await;
                self.store_id_and_token(operation_index, operation, success.new_id.as_ref(), &success.token);
                let Some(node) = node else { return RequestResult::Unknown };
                return match success.observed {
                    Some(observed) => RequestResult::Read { node, observed },
                    None => RequestResult::Acknowledged { node },
                };
            }
            Err(error) if operation.action == Action::Read => classify::classify_read_error(&error),
            Err(error) => {
                if let sojourn_client::Error::Partial(partial) = &error
                    && operation.action == Action::Create
                {
                    // The session was created despite the error, and will be replicated.
                    self.store_id_and_token(
                        operation_index,
                        operation,
                        partial.new_id.as_ref(),
                        &partial.token,
                    );
                }
                classify::classify_write_error(&error, self.index.is_none_or(may_retry_on_other_node))
            }
        };
        match failure {
            FailureKind::Rejected(refusal) => RequestResult::Rejected(refusal),
            FailureKind::Unknown => RequestResult::Unknown,
            FailureKind::PartialSuccess(replica) => context
                .resolve_replica(replica)
                .await
                .map_or(RequestResult::Unknown, |node| RequestResult::PartialSuccess { node }),
        }
    }

    /// Records that a rotation has replaced the session ID `id`. Called after a node has rejected the ID for
    /// that reason.
    fn mark_id_replaced(&self, session: SessionId, id: IdVersion) {
        if let Some(known) = self.context.blackboard.state.lock().sessions.get_mut(&session) {
            known.ids.record_rejected(id);
        }
    }

    fn store_id_and_token(
        &self,
        operation_index: usize,
        operation: &PlannedOperation,
        id: Option<&Secret>,
        token: &CausalToken,
    ) {
        let mut state = self.context.blackboard.state.lock();
        match (id, state.sessions.get_mut(&operation.session)) {
            (Some(id), Some(known)) if operation.action != Action::Create => {
                known.add_rotated_id(IdVersion::FromRotation(operation_index), id.clone());
            }
            (Some(id), _) => {
                let known = KnownSession::new(id.clone(), token.clone());
                state.sessions.insert(operation.session, known);
            }
            (None, _) => {}
        }
        if let Some(known) = state.sessions.get_mut(&operation.session) {
            known.newest_token = token.clone();
            known.client_tokens.insert(self.index.unwrap_or(u16::MAX), token.clone());
        }
    }

    /// Resends an update to the node that applied it, because only that node knows the idempotency key.
    async fn retry_on_same_node(
        &mut self,
        operation_index: usize,
        presented_id: IdVersion,
        node: NodeId,
        request: sojourn_proto::session::v1::UpdateRequest,
    ) {
        let context = self.context.clone();
        let Some(target) = context.nodes.lock().get(usize::from(node.0)).cloned() else { return };
        let direct_client = match self.direct_clients.entry(node) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => {
                let Ok(direct_client) = DirectClient::new(&client_host_name(context.region_name()), &target)
                else {
                    return;
                };
                entry.insert(direct_client)
            }
        };
        context.recorder.record(RunEvent::RequestSent {
            operation: operation_index,
            is_retry: true,
            presented_id,
        });
        let result = match direct_client.update_session(request).await {
            Ok(response) => match context.resolve_replica(response.replica_id).await {
                Some(node) => RequestResult::Acknowledged { node },
                None => RequestResult::Unknown,
            },
            Err(_) => RequestResult::Unknown,
        };
        context.recorder.record(RunEvent::RequestCompleted {
            operation: operation_index,
            is_retry: true,
            result,
        });
    }
}

/// Sets the limit on sessions per principal, if `sessions_max` is given. Retries until every node has the
/// limit.
async fn set_policy(client: &Client, sessions_max: Option<u64>) {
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
