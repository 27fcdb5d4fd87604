//! The oracle: a model of the session states that are allowed, given the responses that clients received.
//!
//! The oracle never queries the system under test. It tracks the timing and result of each request, and the
//! faults of each node. From these, it derives which writes a replica must reflect and which it may reflect.
//! A timeout is never treated as a failure, because such a write may take effect at any later time, or never.
//!
//! If the oracle cannot tell whether two writes were concurrent, it accepts either result. It also accepts
//! the following:
//!
//! - A node forgets an ending if it loses its disk, or loses power before syncing the tombstone.
//! - A change of user or OIDC claim escapes a concurrent logout, unless the logout's node had accepted the
//!   login or a node has reported the ending.
//! - A session that looks idle stays alive if it was used on an unreachable replica.
//! - After a clock fault, the cutoffs of namespace logouts, OIDC logouts and tightened timeouts are not
//!   checked. A wrong clock also widens the margin for TTLs and last-writer-wins by its error.
//! - A region need not behave like one Redis server in the periods that `redis::exemptions` finds. An
//!   acknowledged Redis write may be lost only then, and only if one of the region's nodes also lost disk
//!   contents.

pub(crate) mod admission;
mod causality;
mod cluster_history;
mod content;
mod ending_causes;
mod expiry;
mod ids;
mod logins;
mod logouts;
mod node_history;
mod policies;
pub(crate) mod redis;
mod request;
mod required_writes;
mod retries;
mod sightings;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use cluster_history::{ClusterHistory, WritePersistence};
pub(crate) use content::SessionObservation;
pub(crate) use ids::SessionIdObservation;
pub(crate) use request::{RequestId, RequestStatus, TrackedRequest};
pub(crate) use sightings::LiveObservation;

use crate::internal::plan::{
    Action, CausalTokenChoice, Consistency, FaultClass, NodeId, Plan, SessionId, SimulationDetailLevel,
    operation_index_from_value,
};
use crate::internal::record::{
    NodeState, ObservedLogin, ObservedSessionState, RecordedSimulationPhase, RequestCounts,
    RequestRejectionReason, RequestResult, RunEvent, SessionIdVersion,
};

/// The maximum time that the simulator takes to read a session's state from a node over gRPC, in
/// microseconds.
const SESSION_PROBE_DURATION_US_MAX: u64 = 3_000_000;

/// The test oracle. It stores the requests, responses and faults of a run, and derives from them which
/// session states a node may report.
pub(crate) struct Oracle {
    plan: Plan,
    now_us: u64,
    phase: RecordedSimulationPhase,
    request_counts: RequestCounts,
    /// The fault classes that were injected, and whether each has had an effect.
    had_effect_by_fault_class: BTreeMap<FaultClass, bool>,
    cluster_history: ClusterHistory,
    redis_history: redis::RedisHistory,
    admission_history: admission::AdmissionHistory,
    requests: BTreeMap<RequestId, TrackedRequest>,
    requests_by_session: BTreeMap<SessionId, BTreeSet<RequestId>>,
    /// The logouts and policy changes that present no session ID.
    directory_writes: Vec<RequestId>,
    sightings: BTreeMap<(SessionId, NodeId), Vec<sightings::Sighting>>,
    /// The login in each access token, by the index of the operation that requested it.
    token_logins: BTreeMap<usize, ObservedLogin>,
    /// For each session and client, the writes that a request must see if it sends that client's causal
    /// token.
    writes_covered_by_client_token: BTreeMap<(SessionId, u16), BTreeSet<RequestId>>,
    /// For each session, the writes that a request must see if it sends the newest causal token that any
    /// client has received.
    writes_covered_by_newest_token: BTreeMap<SessionId, BTreeSet<RequestId>>,
    /// The last read of each session on each node during the end-of-run comparison of replicas. Each value is
    /// (read time in microseconds, session state, hash of the state).
    final_session_states: BTreeMap<(SessionId, NodeId), (u64, ObservedSessionState, u128)>,
}

impl Oracle {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            plan: plan.clone(),
            now_us: 0,
            phase: RecordedSimulationPhase::Chaos,
            request_counts: RequestCounts::default(),
            had_effect_by_fault_class: BTreeMap::new(),
            cluster_history: ClusterHistory::new(plan),
            redis_history: redis::RedisHistory::default(),
            admission_history: admission::AdmissionHistory::default(),
            requests: BTreeMap::new(),
            requests_by_session: BTreeMap::new(),
            directory_writes: Vec::new(),
            sightings: BTreeMap::new(),
            token_logins: BTreeMap::new(),
            writes_covered_by_client_token: BTreeMap::new(),
            writes_covered_by_newest_token: BTreeMap::new(),
            final_session_states: BTreeMap::new(),
        }
    }

    pub(crate) fn record_event(&mut self, at_us: u64, event: &RunEvent) {
        self.now_us = at_us;
        self.cluster_history.record_event(at_us, event);
        self.redis_history.record_event(at_us, event);
        self.admission_history.record_event(at_us, event);
        self.record_sighting(event);
        match event {
            RunEvent::TokenIssued { operation_index, login } => {
                self.token_logins.insert(*operation_index, *login);
            }
            RunEvent::PhaseStarted(phase) => self.phase = *phase,
            RunEvent::RequestSent { operation_index, is_retry, presented_id } => {
                self.on_request_sent((*operation_index, *is_retry), *presented_id)
            }
            RunEvent::RequestCompleted { operation_index, is_retry, result } => {
                self.on_request_completed((*operation_index, *is_retry), result)
            }
            RunEvent::FaultStarted { class, .. } => {
                self.had_effect_by_fault_class.entry(*class).or_default();
            }
            RunEvent::FaultTookEffect { class, .. } => {
                self.had_effect_by_fault_class.insert(*class, true);
            }
            RunEvent::SessionProbed { node, session, observed_session_state, state_hash }
                if self.phase == RecordedSimulationPhase::ReplicaComparison =>
            {
                self.final_session_states
                    .insert((*session, *node), (at_us, observed_session_state.clone(), *state_hash));
            }
            // A removed node may return with its old disk and be probed before it learns of its removal. Its
            // probes no longer count.
            RunEvent::NodeStateChanged { node, state: NodeState::Removed } => {
                self.final_session_states.retain(|(_, probed_node), _| probed_node != node);
            }
            _ => {}
        }
    }

    fn on_request_sent(&mut self, id: RequestId, presented_session_id: SessionIdVersion) {
        // Requests of the liveness phase are not in the plan, and are not tracked.
        let Some(mut planned_operation) = self.plan.operations.get(id.0).copied() else { return };
        let targets_session = planned_operation.action.targets_session();
        // These requests cannot choose a consistency level.
        if matches!(planned_operation.action, Action::OidcLogout(_) | Action::Refresh) {
            planned_operation.consistency = Consistency::LocalOne;
        }
        if !planned_operation.action.uses_causal_tokens() {
            planned_operation.causal_token = CausalTokenChoice::None;
        }
        let writes_covered_by_token = match planned_operation.causal_token {
            CausalTokenChoice::NewestFromThisClient => self
                .writes_covered_by_client_token
                .get(&(planned_operation.session, planned_operation.client_index)),
            CausalTokenChoice::NewestFromAnyClient => {
                self.writes_covered_by_newest_token.get(&planned_operation.session)
            }
            CausalTokenChoice::None | CausalTokenChoice::Forged => None,
        };
        let writes_covered_by_token = writes_covered_by_token.cloned().unwrap_or_default();
        let sent_at_us = self.now_us;
        let status = RequestStatus::Pending;
        self.requests.insert(
            id,
            TrackedRequest {
                id,
                planned_operation,
                presented_session_id,
                sent_at_us,
                completed_at_us: None,
                status,
                writes_covered_by_token,
            },
        );
        if targets_session {
            self.requests_by_session.entry(planned_operation.session).or_default().insert(id);
        } else if planned_operation.action.is_write() {
            self.directory_writes.push(id);
        }
    }

    fn on_request_completed(&mut self, id: RequestId, result: &RequestResult) {
        let (count, status) = match result {
            RequestResult::Acknowledged { node } => {
                (&mut self.request_counts.succeeded_count, RequestStatus::Acknowledged(*node))
            }
            RequestResult::AppliedButUnconfirmed { node } => {
                (&mut self.request_counts.unknown_outcome_count, RequestStatus::AppliedWithoutQuorumOn(*node))
            }
            RequestResult::Read { node, observed } => {
                (&mut self.request_counts.succeeded_count, RequestStatus::Read(*node, observed.clone()))
            }
            RequestResult::Rejected(rejection) => {
                (&mut self.request_counts.rejected_count, RequestStatus::Rejected(*rejection))
            }
            RequestResult::Succeeded => (&mut self.request_counts.succeeded_count, RequestStatus::Succeeded),
            RequestResult::OutcomeUnknown => {
                (&mut self.request_counts.unknown_outcome_count, RequestStatus::OutcomeUnknown)
            }
        };
        *count += 1;
        if let Some(request) = self.requests.get_mut(&id) {
            request.completed_at_us = Some(self.now_us);
            // A node stores a new session before it checks the logouts, so the session may exist as a tombstone.
            let may_be_stored = request.action().is_create()
                && status == RequestStatus::Rejected(RequestRejectionReason::Revoked)
                && !self.directory_writes.is_empty();
            request.status = if may_be_stored { RequestStatus::OutcomeUnknown } else { status };
            self.update_causal_token_coverage(id);
        }
    }

    /// Records which writes are included in the causal token that request `id` returned. A later request that
    /// sends this token must see those writes.
    ///
    /// The token includes the request's own write, the writes whose values it read, and everything in the
    /// token that it sent. It also includes all earlier writes that the responding node accepted and has not
    /// lost.
    fn update_causal_token_coverage(&mut self, id: RequestId) {
        let Some(request) = self.requests.get(&id) else { return };
        // A full-level retry bypasses the client library, and its token is not used.
        if !request.action().uses_causal_tokens()
            || id.1 && self.plan.level == SimulationDetailLevel::FullStack
        {
            return;
        }
        let node = match &request.status {
            RequestStatus::Acknowledged(node) | RequestStatus::Read(node, ObservedSessionState::Live(_)) => {
                *node
            }
            RequestStatus::OutcomeUnknown if self.plan.level == SimulationDetailLevel::FullStack => {
                // The client may now have a token from an unknown node, so assume nothing about what it
                // covers.
                let session = request.planned_operation.session;
                let client = request.planned_operation.client_index;
                self.writes_covered_by_client_token.remove(&(session, client));
                self.writes_covered_by_newest_token.remove(&session);
                return;
            }
            _ => return,
        };
        let mut covered = request.writes_covered_by_token.clone();
        covered.extend(self.local_writes_node_must_retain(
            request.planned_operation.session,
            node,
            request.sent_at_us,
            self.now_us,
        ));
        if request.planned_operation.action.is_write() {
            covered.insert(id);
        }
        if let RequestStatus::Read(_, ObservedSessionState::Live(content)) = &request.status {
            covered.extend(
                content.attributes.values().filter_map(|value| self.unambiguous_writer_of_value(value)),
            );
        }
        let session = request.planned_operation.session;
        let client = request.planned_operation.client_index;
        let tokens = [
            self.writes_covered_by_client_token.entry((session, client)).or_default(),
            self.writes_covered_by_newest_token.entry(session).or_default(),
        ];
        for token in tokens {
            // Core-level clients merge their tokens, but the client library keeps only the latest one.
            if self.plan.level == SimulationDetailLevel::FullStack {
                token.clear();
            }
            token.extend(covered.iter().copied());
        }
    }

    /// Returns the request that wrote `value`. Returns `None` if the operation was also retried, because
    /// either request may then have written the value.
    fn unambiguous_writer_of_value(&self, value: &str) -> Option<RequestId> {
        let operation = operation_index_from_value(value.as_bytes())?;
        let is_sent = |is_retry| self.requests.contains_key(&(operation, is_retry));
        (is_sent(false) && !is_sent(true)).then_some((operation, false))
    }

    pub(crate) fn request_counts(&self) -> RequestCounts {
        self.request_counts
    }

    /// Returns the fault classes that were injected, and whether each has had an effect.
    pub(crate) fn had_effect_by_fault_class(&self) -> BTreeMap<FaultClass, bool> {
        self.had_effect_by_fault_class.clone()
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn cluster_history(&self) -> &ClusterHistory {
        &self.cluster_history
    }

    pub(crate) fn phase(&self) -> RecordedSimulationPhase {
        self.phase
    }

    /// Returns the earliest possible start time of a read that the simulator itself made on a node, and that
    /// finished at `at_us`.
    ///
    /// Such a read is an RPC that takes time if whole nodes are simulated. Otherwise, it is instantaneous.
    pub(crate) fn earliest_probe_read_start_us(&self, at_us: u64) -> u64 {
        match self.plan.level {
            SimulationDetailLevel::Core => at_us,
            SimulationDetailLevel::FullStack => at_us.saturating_sub(SESSION_PROBE_DURATION_US_MAX),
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
    pub(crate) fn possibly_applied_writes(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = &TrackedRequest> + Clone {
        self.session_requests(session).filter(|request| request.may_have_effect())
    }

    /// Returns the logouts and policy changes that may have taken effect, other than `Revoke`.
    pub(crate) fn directory_writes(&self) -> impl Iterator<Item = &TrackedRequest> + Clone {
        self.directory_writes
            .iter()
            .filter_map(|id| self.request(*id))
            .filter(|request| request.may_have_effect())
    }

    /// Returns an operation's request and its retry, if they may have taken effect.
    pub(crate) fn attempts(&self, operation: usize) -> impl Iterator<Item = &TrackedRequest> + Clone {
        [false, true]
            .into_iter()
            .filter_map(move |is_retry| self.request((operation, is_retry)))
            .filter(|request| request.may_have_effect())
    }

    /// Returns the session and the login of the access token that an operation received.
    pub(crate) fn token_subject(&self, operation: usize) -> Option<(SessionId, ObservedLogin)> {
        Some((self.plan.operations.get(operation)?.session, *self.token_logins.get(&operation)?))
    }

    /// Returns whether `session` is part of the simulation's planned workload. Other sessions are created
    /// only to check recovery after the faults, and their writes are not tracked.
    pub(crate) fn is_planned_session(&self, session: SessionId) -> bool {
        session.0 < self.plan.shape.session_count
    }

    /// Returns every session to which the simulated workload has sent at least one request.
    pub(crate) fn sessions_with_requests(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.requests_by_session.keys().copied()
    }

    /// Returns the state of each session on each node, as last read during the final comparison of replicas.
    /// Each item is `(session, node, at_us, observed, state_hash)`.
    pub(crate) fn final_session_states(
        &self,
    ) -> impl Iterator<Item = (SessionId, NodeId, u64, &ObservedSessionState, u128)> {
        let probes = self.final_session_states.iter();
        probes.map(|((session, node), (at_us, observed, hash))| (*session, *node, *at_us, observed, *hash))
    }

    /// Returns the session state that a request's response reveals, and the responding node if it is known.
    pub(crate) fn state_observed_by<'a>(
        &self,
        request: &'a TrackedRequest,
    ) -> Option<(Option<NodeId>, &'a ObservedSessionState)> {
        const SESSION_ABSENT: &ObservedSessionState = &ObservedSessionState::Absent;
        const SESSION_REVOKED: &ObservedSessionState = &ObservedSessionState::Revoked;
        const SESSION_ID_ROTATED: &ObservedSessionState = &ObservedSessionState::IdRotated;
        match &request.status {
            _ if !request.action().targets_session() => None,
            RequestStatus::Read(node, observed) => Some((Some(*node), observed)),
            RequestStatus::Rejected(RequestRejectionReason::NotFound)
                if !request.planned_operation.action.is_create() =>
            {
                Some((None, SESSION_ABSENT))
            }
            RequestStatus::Rejected(RequestRejectionReason::Revoked)
                if !request.planned_operation.action.is_create() =>
            {
                Some((None, SESSION_REVOKED))
            }
            RequestStatus::Rejected(RequestRejectionReason::IdRotated) => Some((None, SESSION_ID_ROTATED)),
            _ => None,
        }
    }
}
