//! The oracle: a model of the session states that are allowed, given the responses that clients received.
//!
//! The oracle never queries the system under test. It tracks the timing and result of each request, and the
//! faults of each node. From these, it derives which writes a replica must reflect and which it may reflect.
//! A timeout is never treated as a failure, because such a write may take effect at any later time, or never.

mod causality;
mod cluster_history;
mod content;
mod expiry;
mod ids;
mod logouts;
mod node_history;
pub(crate) mod redis;
mod request;
mod required_writes;
mod retries;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use cluster_history::{ClusterHistory, Persistence};
pub(crate) use content::SessionObservation;
pub(crate) use ids::IdObservation;
pub(crate) use request::{RequestId, RequestStatus, TrackedRequest};

use crate::plan::{Action, FaultClass, Level, NodeId, Plan, SessionId, TokenChoice, operation_that_wrote};
use crate::record::{
    IdVersion, NodeState, ObservedState, Phase, Rejection, RequestCounts, RequestResult, RunEvent,
};

/// The maximum time that the simulator takes to read a session's state from a node over gRPC, in
/// microseconds.
const PROBE_US_MAX: u64 = 3_000_000;

/// The test oracle. It stores the requests, responses and faults of a run, and derives from them which
/// session states a node may report.
pub(crate) struct Oracle {
    plan: Plan,
    now_us: u64,
    phase: Phase,
    counts: RequestCounts,
    /// The fault classes that were injected, and whether each has had an effect.
    faults: BTreeMap<FaultClass, bool>,
    nodes: ClusterHistory,
    redis: redis::RedisHistory,
    requests: BTreeMap<RequestId, TrackedRequest>,
    requests_by_session: BTreeMap<SessionId, BTreeSet<RequestId>>,
    /// The writes that each client's causal token is known to cover, by session and client.
    client_tokens: BTreeMap<(SessionId, u16), BTreeSet<RequestId>>,
    /// The writes that the newest causal token of each session is known to cover.
    newest_tokens: BTreeMap<SessionId, BTreeSet<RequestId>>,
    /// The state of each session on each node, as last read during the final comparison of replicas. The
    /// value is the time in microseconds, the state and its hash.
    final_probes: BTreeMap<(SessionId, NodeId), (u64, ObservedState, u128)>,
}

impl Oracle {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            plan: plan.clone(),
            now_us: 0,
            phase: Phase::Chaos,
            counts: RequestCounts::default(),
            faults: BTreeMap::new(),
            nodes: ClusterHistory::new(plan),
            redis: redis::RedisHistory::default(),
            requests: BTreeMap::new(),
            requests_by_session: BTreeMap::new(),
            client_tokens: BTreeMap::new(),
            newest_tokens: BTreeMap::new(),
            final_probes: BTreeMap::new(),
        }
    }

    pub(crate) fn record_event(&mut self, at_us: u64, event: &RunEvent) {
        self.now_us = at_us;
        self.nodes.record_event(at_us, event);
        self.redis.record_event(at_us, event);
        match event {
            RunEvent::PhaseStarted(phase) => self.phase = *phase,
            RunEvent::RequestSent { operation, is_retry, presented_id } => {
                self.on_request_sent((*operation, *is_retry), *presented_id)
            }
            RunEvent::RequestCompleted { operation, is_retry, result } => {
                self.on_request_completed((*operation, *is_retry), result)
            }
            RunEvent::FaultStarted { class, .. } => {
                self.faults.entry(*class).or_default();
            }
            RunEvent::FaultObserved { class, .. } => {
                self.faults.insert(*class, true);
            }
            RunEvent::SessionProbed { node, session, observed, state_hash }
                if self.phase == Phase::Comparison =>
            {
                self.final_probes.insert((*session, *node), (at_us, observed.clone(), *state_hash));
            }
            // A removed node may return with its old disk and be probed before it learns of its removal. Its
            // probes no longer count.
            RunEvent::NodeStateChanged { node, state: NodeState::Removed } => {
                self.final_probes.retain(|(_, probed_node), _| probed_node != node);
            }
            _ => {}
        }
    }

    fn on_request_sent(&mut self, id: RequestId, presented_id: IdVersion) {
        // Requests of the liveness phase are not in the plan, and are not tracked.
        let Some(mut planned) = self.plan.operations.get(id.0).copied() else { return };
        let targets_session = planned.action.targets_session();
        if !targets_session {
            planned.token = TokenChoice::None;
        }
        let token_writes = match planned.token {
            TokenChoice::Own => self.client_tokens.get(&(planned.session, planned.client)),
            TokenChoice::Newest => self.newest_tokens.get(&planned.session),
            TokenChoice::None | TokenChoice::Forged => None,
        };
        let token_writes = token_writes.cloned().unwrap_or_default();
        let sent_us = self.now_us;
        let status = RequestStatus::Pending;
        self.requests.insert(
            id,
            TrackedRequest { id, planned, presented_id, sent_us, completed_us: None, status, token_writes },
        );
        if targets_session {
            self.requests_by_session.entry(planned.session).or_default().insert(id);
        }
    }

    fn on_request_completed(&mut self, id: RequestId, result: &RequestResult) {
        let (count, status) = match result {
            RequestResult::Acknowledged { node } => {
                (&mut self.counts.succeeded, RequestStatus::Acknowledged(*node))
            }
            RequestResult::PartialSuccess { node } => {
                (&mut self.counts.unknown, RequestStatus::PartialSuccess(*node))
            }
            RequestResult::Read { node, observed } => {
                (&mut self.counts.succeeded, RequestStatus::Read(*node, observed.clone()))
            }
            RequestResult::Rejected(rejection) => {
                (&mut self.counts.rejected, RequestStatus::Rejected(*rejection))
            }
            RequestResult::Unknown => (&mut self.counts.unknown, RequestStatus::Unknown),
        };
        *count += 1;
        if let Some(request) = self.requests.get_mut(&id) {
            request.completed_us = Some(self.now_us);
            request.status = status;
            self.update_tokens(id);
        }
    }

    /// Updates the model of which writes the clients' causal tokens cover, after the response to request
    /// `id`.
    ///
    /// The response's token covers everything that the request's token covered, the request's own write and
    /// the values that the request read. It also covers all earlier writes that the node accepted and has not
    /// lost.
    fn update_tokens(&mut self, id: RequestId) {
        let Some(request) = self.requests.get(&id) else { return };
        if !request.planned.action.targets_session() {
            return;
        }
        let node = match &request.status {
            RequestStatus::Acknowledged(node) | RequestStatus::Read(node, ObservedState::Live(_)) => *node,
            RequestStatus::Unknown if self.plan.level == Level::Full => {
                // The client may now have a token from an unknown node, so assume nothing about what it
                // covers.
                let session = request.planned.session;
                let client = request.planned.client;
                self.client_tokens.remove(&(session, client));
                self.newest_tokens.remove(&session);
                return;
            }
            _ => return,
        };
        let mut covered = request.token_writes.clone();
        covered.extend(self.retained_local_writes(
            request.planned.session,
            node,
            request.sent_us,
            self.now_us,
        ));
        if request.planned.action.is_write() {
            covered.insert(id);
        }
        if let RequestStatus::Read(_, ObservedState::Live(content)) = &request.status {
            covered.extend(content.attributes.values().filter_map(|value| self.unique_writer(value)));
        }
        let session = request.planned.session;
        let client = request.planned.client;
        let tokens = [
            self.client_tokens.entry((session, client)).or_default(),
            self.newest_tokens.entry(session).or_default(),
        ];
        for token in tokens {
            // Core-level clients merge their tokens, but the client library keeps only the latest one.
            if self.plan.level == Level::Full {
                token.clear();
            }
            token.extend(covered.iter().copied());
        }
    }

    /// Returns the request that wrote `value`. Returns `None` if the operation was also retried, because
    /// either request may then have written the value.
    fn unique_writer(&self, value: &str) -> Option<RequestId> {
        let operation = operation_that_wrote(value.as_bytes())?;
        let is_sent = |is_retry| self.requests.contains_key(&(operation, is_retry));
        (is_sent(false) && !is_sent(true)).then_some((operation, false))
    }

    pub(crate) fn request_counts(&self) -> RequestCounts {
        self.counts
    }

    /// Returns the fault classes that were injected, and whether each has had an effect.
    pub(crate) fn fault_coverage(&self) -> BTreeMap<FaultClass, bool> {
        self.faults.clone()
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn nodes(&self) -> &ClusterHistory {
        &self.nodes
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the earliest possible start time of a probe (the simulator's own read of a session on one
    /// node) that finished at `at_us`.
    ///
    /// A probe is instantaneous in core-level simulations, but is an RPC that takes time in full-level
    /// simulations.
    pub(crate) fn probe_start_us_min(&self, at_us: u64) -> u64 {
        match self.plan.level {
            Level::Core => at_us,
            Level::Full => at_us.saturating_sub(PROBE_US_MAX),
        }
    }

    /// Returns the request with this ID, or `None` if it is not tracked. Only the requests of operations in
    /// the plan are tracked.
    pub(crate) fn request(&self, id: RequestId) -> Option<&TrackedRequest> {
        self.requests.get(&id)
    }

    /// Returns all requests that have been sent for a session so far.
    pub(crate) fn session_requests(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = &TrackedRequest> + Clone {
        let ids = self.requests_by_session.get(&session).into_iter().flatten();
        ids.filter_map(|id| self.requests.get(id))
    }

    /// Returns the requests that may have changed a session: all of its writes that were not rejected.
    pub(crate) fn possible_writes(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = &TrackedRequest> + Clone {
        self.session_requests(session).filter(|request| request.may_have_effect())
    }

    /// Returns whether the plan lists `session`. Other sessions are created only to check recovery after the
    /// faults, and their writes are not tracked.
    pub(crate) fn is_planned(&self, session: SessionId) -> bool {
        session.0 < self.plan.shape.sessions
    }

    /// Returns every session for which a client has sent a planned request.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.requests_by_session.keys().copied()
    }

    /// Returns the state of each session on each node, as last read during the final comparison of replicas.
    /// Each item is `(session, node, at_us, observed, state_hash)`.
    pub(crate) fn final_probes(
        &self,
    ) -> impl Iterator<Item = (SessionId, NodeId, u64, &ObservedState, u128)> {
        let probes = self.final_probes.iter();
        probes.map(|((session, node), (at_us, observed, hash))| (*session, *node, *at_us, observed, *hash))
    }

    /// Returns the session state that a request's response reveals, and the responding node if it is known.
    pub(crate) fn state_observed_by<'a>(
        &self,
        request: &'a TrackedRequest,
    ) -> Option<(Option<NodeId>, &'a ObservedState)> {
        const ABSENT: &ObservedState = &ObservedState::Absent;
        const REVOKED: &ObservedState = &ObservedState::Revoked;
        const ROTATED: &ObservedState = &ObservedState::Rotated;
        match &request.status {
            RequestStatus::Read(node, observed) => Some((Some(*node), observed)),
            RequestStatus::Rejected(Rejection::NotFound) if request.planned.action != Action::Create => {
                Some((None, ABSENT))
            }
            RequestStatus::Rejected(Rejection::Revoked) if request.planned.action != Action::Create => {
                Some((None, REVOKED))
            }
            RequestStatus::Rejected(Rejection::Rotated) => Some((None, ROTATED)),
            _ => None,
        }
    }
}
