//! The simulated clients, which run as tasks on one host per region.

mod answer;
mod backup;
mod browsers;
mod call;
mod load;
mod redis;
pub(super) mod stranger;
mod watcher;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_client::{CausalToken, Client, ClientConfig, Environment, SessionId as Secret, TlsConfig};
use sojourn_proto::directory::v1::Policy;

use self::answer::Failed;
use self::call::{Call, Done};
use super::board::{Board, Known, Stage};
use super::certificates::CLUSTER_ID;
use super::config::address;
use super::content::NAMESPACE;
use super::insider::Insider;
use super::node::SimNode;
use crate::clients::may_send_elsewhere;
use crate::env::{SimNetwork, Wire};
use crate::plan::{
    Action, Consistency, Durability, FaultClass, NodeId, Plan, PlannedOperation, SessionId, Shows, Token,
    has_redis_workload,
};
use crate::record::{Answer, Happening, IdName, Tale};

/// The delay before a client retries a failed step, such as connecting or resolving a replica ID.
const PAUSE: Duration = Duration::from_millis(200);
/// How many times a client tries to resolve a replica ID that the observer has not seen yet.
const LOOKS: u32 = 40;
/// The timeout of each request in the liveness phase.
const LIVENESS_TIMEOUT_MS: u64 = 15_000;

/// Returns the name of the host that runs a region's clients.
pub(super) fn host(region: &str) -> String {
    format!("clients-{region}")
}

/// The configuration and handles that all clients of a region share.
#[derive(Clone)]
pub(super) struct Clients {
    pub(super) plan: Arc<Plan>,
    pub(super) tale: Tale,
    pub(super) wire: Wire,
    pub(super) board: Arc<Board>,
    pub(super) tls: TlsConfig,
    /// The TLS configuration of a client that has no grant for the plan's namespace.
    pub(super) stranger: TlsConfig,
    pub(super) region: usize,
    /// All nodes, including those that faults add later.
    pub(super) nodes: Arc<Mutex<Vec<Arc<SimNode>>>>,
}

/// A simulated client that sends its requests through the client library.
struct User {
    shared: Clients,
    /// The client's index in the plan, or `None` for the client of the liveness phase.
    number: Option<u16>,
    client: Client,
    insiders: BTreeMap<NodeId, Insider>,
}

impl Clients {
    /// Runs all clients of the region. This future never completes.
    #[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
    pub(super) async fn run(self) {
        let shape = &self.plan.shape;
        for number in (0..shape.clients).filter(|number| shape.region_of_client(*number) == self.region) {
            let shared = self.clone();
            tokio::spawn(async move {
                let mut user = User::connect(shared, Some(number)).await;
                user.live().await;
            });
        }
        tokio::spawn(load::make(self.clone()));
        tokio::spawn(watcher::follow(self.clone()));
        tokio::spawn(stranger::intrude(Self { tls: self.stranger.clone(), ..self.clone() }));
        if self.plan.faults.iter().any(|planned| planned.fault.class() == FaultClass::Restore) {
            tokio::spawn(backup::operate(self.clone()));
        }
        if shape.redis_browsers > 0 {
            tokio::spawn(browsers::play(self.clone()));
        }
        if has_redis_workload(&self.plan) {
            tokio::spawn(redis::run(self.clone()));
        }
        let mut last = User::connect(self, None).await;
        last.speak_after_heal().await;
        std::future::pending::<()>().await;
    }

    fn region_name(&self) -> &str {
        self.plan.shape.regions.get(self.region).map_or("", |region| region.name.as_str())
    }

    /// Connects the client library, and retries until it succeeds. The nodes of the local region are listed
    /// first.
    async fn connect(&self, retries: u32, seed: u64) -> Client {
        let network = SimNetwork { wire: self.wire.clone(), host: host(self.region_name()), follows: true };
        let environment = Environment::simulated(Arc::new(network), self.plan.seed ^ seed);
        loop {
            let nodes = self.nodes.lock().clone();
            let (own, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.region == self.region);
            let endpoints = own.into_iter().chain(others).map(|node| address(&node.name));
            let config = ClientConfig::new(endpoints, CLUSTER_ID, self.tls.clone());
            let config = config.region(self.region_name()).streams_per_node(1).retries_max(retries);
            match Client::connect_with(config, environment.clone()).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Returns the node with the given replica ID. Waits a limited time for the observer to learn the ID.
    async fn node_of(&self, replica: u32) -> Option<NodeId> {
        for _ in 0..LOOKS {
            if let Some(node) = self.board.state.lock().replicas.get(&replica) {
                return Some(*node);
            }
            tokio::time::sleep(PAUSE).await;
        }
        None
    }
}

impl User {
    async fn connect(shared: Clients, number: Option<u16>) -> Self {
        // Half of the clients disable the library's retries, so that the outcome of their requests is
        // unambiguous.
        let retries = if number.is_none_or(may_send_elsewhere) { 4 } else { 0 };
        let seed = u64::from(number.unwrap_or(u16::MAX - shared.region as u16)) << 40;
        let client = shared.connect(retries, seed).await;
        if number == Some(0) {
            set_policy(&client, shared.plan.shape.sessions_max).await;
        }
        shared.board.state.lock().clients_connected += 1;
        Self { shared, number, client, insiders: BTreeMap::new() }
    }

    /// Sends this client's planned requests sequentially, each no earlier than its planned time. Stops when
    /// the chaos phase ends.
    async fn live(&mut self) {
        let board = self.shared.board.clone();
        let stage = board.wait_for(|stage| *stage > Stage::Start).await;
        let Stage::Chaos { at_us } = stage else { return };
        let plan = self.shared.plan.clone();
        for (number, operation) in plan.operations.iter().enumerate() {
            if Some(operation.client) != self.number {
                continue;
            }
            let due_us = at_us + operation.at_ms * 1_000;
            let now_us = self.shared.tale.now_us();
            tokio::time::sleep(Duration::from_micros(due_us.saturating_sub(now_us))).await;
            if board.stage() > stage {
                break;
            }
            self.perform(number, operation).await;
        }
        board.state.lock().clients_done += 1;
    }

    /// Creates, updates and reads a new session during the liveness phase.
    async fn speak_after_heal(&mut self) {
        let board = self.shared.board.clone();
        board.wait_for(|stage| *stage >= Stage::Liveness).await;
        let plan = self.shared.plan.clone();
        let region = self.shared.region;
        let session = SessionId(plan.shape.sessions + region as u32);
        let actions = [Action::Create, Action::Set { field: 0 }, Action::Read];
        for (number, action) in (plan.operations.len() + region * actions.len()..).zip(actions) {
            let operation = PlannedOperation {
                at_ms: 0,
                client: u16::MAX,
                session,
                action,
                consistency: Consistency::LocalOne,
                durability: Durability::Synced,
                token: Token::Own,
                shows: Shows::Newest,
                repeated: false,
                timeout_ms: LIVENESS_TIMEOUT_MS,
            };
            self.perform(number, &operation).await;
        }
        board.state.lock().regions_alive += 1;
    }

    async fn perform(&mut self, number: usize, operation: &PlannedOperation) {
        let shared = self.shared.clone();
        let known = shared.board.state.lock().sessions.get(&operation.session).cloned();
        // Skip a creation if the session exists, and any other operation if it does not.
        if known.is_none() != (operation.action == Action::Create) {
            return;
        }
        // A forged token must name a partition, which is unknown until the session has been created.
        if known.is_none() && operation.token == Token::Forged {
            return;
        }
        let makes = operation.action == Action::Create;
        if makes && !shared.board.state.lock().being_made.insert(operation.session) {
            return;
        }
        let token = known.as_ref().and_then(|known| self.token(operation, known));
        let known = known.as_ref().filter(|_| operation.action.shows_id());
        let shows = known.map_or(IdName::First, |known| known.ids.shown(operation.shows));
        let id = known.and_then(|known| known.secrets.get(&shows));
        let call =
            Call { client: &self.client, shape: &shared.plan.shape, operation, number, id, shows, token };
        shared.tale.tell(Happening::Invoked { operation: number, again: false, shows });
        let outcome = call.make().await;
        let repetition = call.repetition().filter(|_| operation.repeated);
        if matches!(outcome, Err(sojourn_client::Error::Rotated(_))) {
            self.forget(operation.session, shows);
        }
        let answer = self.conclude(number, operation, outcome).await;
        if makes {
            shared.board.state.lock().being_made.remove(&operation.session);
        }
        let maker = match &answer {
            Answer::Acknowledged { node } => Some(*node),
            _ => None,
        };
        shared.tale.tell(Happening::Answered { operation: number, again: false, answer });
        if let (Some(node), Some(request)) = (maker, repetition) {
            self.repeat(number, shows, node, request).await;
        }
    }

    fn token(&self, operation: &PlannedOperation, known: &Known) -> Option<CausalToken> {
        match operation.token {
            Token::None => None,
            Token::Own => known.own.get(&self.number.unwrap_or(u16::MAX)).cloned(),
            Token::Newest => Some(known.newest.clone()),
            Token::Forged => Some(call::forged(known.partition)),
        }
    }

    /// Stores the ID and causal token from a response, and converts the outcome to the recorder's type.
    async fn conclude(
        &self,
        number: usize,
        operation: &PlannedOperation,
        outcome: Result<Done, sojourn_client::Error>,
    ) -> Answer {
        let shared = &self.shared;
        let failed = match outcome {
            Ok(done) => {
                let node = shared.node_of(done.replica).await;
                self.remember(number, operation, done.id.as_ref(), &done.token);
                let Some(node) = node else { return Answer::Unknown };
                return match done.shown {
                    Some(shown) => Answer::Read { node, shown },
                    None => Answer::Acknowledged { node },
                };
            }
            Err(error) if operation.action == Action::Read => answer::of_read(&error),
            Err(error) => {
                if let sojourn_client::Error::Partial(partial) = &error
                    && operation.action == Action::Create
                {
                    // The session was created despite the error, and will be replicated.
                    self.remember(number, operation, partial.new_id.as_ref(), &partial.token);
                }
                answer::of_write(&error, self.number.is_none_or(may_send_elsewhere))
            }
        };
        match failed {
            Failed::Refused(refusal) => Answer::Refused(refusal),
            Failed::Unknown => Answer::Unknown,
            Failed::Partly(replica) => {
                shared.node_of(replica).await.map_or(Answer::Unknown, |node| Answer::Partly { node })
            }
        }
    }

    /// Marks a session ID as replaced, after a node has rejected it as rotated.
    fn forget(&self, session: SessionId, id: IdName) {
        if let Some(known) = self.shared.board.state.lock().sessions.get_mut(&session) {
            known.ids.refuse(id);
        }
    }

    fn remember(
        &self,
        number: usize,
        operation: &PlannedOperation,
        id: Option<&Secret>,
        token: &CausalToken,
    ) {
        let mut state = self.shared.board.state.lock();
        match (id, state.sessions.get_mut(&operation.session)) {
            (Some(id), Some(known)) if operation.action != Action::Create => {
                known.give(IdName::Of(number), id.clone());
            }
            (Some(id), _) => {
                let known = Known::new(id.clone(), token.clone());
                state.sessions.insert(operation.session, known);
            }
            (None, _) => {}
        }
        if let Some(known) = state.sessions.get_mut(&operation.session) {
            known.newest = token.clone();
            known.own.insert(self.number.unwrap_or(u16::MAX), token.clone());
        }
    }

    /// Resends an update to the node that applied it, because only that node knows the idempotency key.
    async fn repeat(
        &mut self,
        number: usize,
        shows: IdName,
        node: NodeId,
        request: sojourn_proto::session::v1::UpdateRequest,
    ) {
        let shared = self.shared.clone();
        let Some(maker) = shared.nodes.lock().get(usize::from(node.0)).cloned() else { return };
        let insider = match self.insiders.entry(node) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let Ok(insider) = Insider::new(&host(shared.region_name()), &maker) else { return };
                place.insert(insider)
            }
        };
        shared.tale.tell(Happening::Invoked { operation: number, again: true, shows });
        let answer = match insider.update(request).await {
            Ok(done) => match shared.node_of(done.replica_id).await {
                Some(node) => Answer::Acknowledged { node },
                None => Answer::Unknown,
            },
            Err(_) => Answer::Unknown,
        };
        shared.tale.tell(Happening::Answered { operation: number, again: true, answer });
    }
}

/// Sets the plan's session limit on every node, before any fault starts.
async fn set_policy(client: &Client, sessions_max: Option<u64>) {
    let Some(sessions_max) = sessions_max else { return };
    let policy = || Policy { sessions_max: Some(sessions_max), ..Policy::default() };
    let set = || {
        let call = client.set_policy(NAMESPACE, "", policy());
        call.consistency(sojourn_client::Consistency::All).durability(sojourn_client::Durability::Synced)
    };
    // Retry, because nodes that are still joining reject the request.
    while set().await.is_err() {
        tokio::time::sleep(PAUSE).await;
    }
}
