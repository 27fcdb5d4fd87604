//! The oracle: a model of the session states that are allowed, given the responses that clients received.
//!
//! The oracle never queries the system under test. It tracks the timing and result of each request, and the
//! faults of each node. From these, it derives which writes a replica must reflect and which it may reflect.
//! A timeout is never treated as a failure, because such a write may take effect at any later time, or never.

mod call;
mod content;
mod effects;
mod everywhere;
mod expiry;
mod ids;
mod node_history;
mod nodes;
mod order;
pub(crate) mod redis;
mod required;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use call::{Call, CallId, Fate};
pub(crate) use content::Look;
pub(crate) use ids::IdLook;
pub(crate) use nodes::{Custody, Nodes};

use crate::plan::{Action, FaultClass, Level, NodeId, Plan, SessionId, Token, operation_of};
use crate::record::{Answer, Counts, Happening, IdName, NodeState, Phase, Refusal, Shown};

/// The maximum duration of a probe at the full level, in microseconds.
const PROBE_US_MAX: u64 = 3_000_000;

/// The externally observable history of a run, from which the allowed session states are derived.
pub(crate) struct Oracle {
    plan: Plan,
    now_us: u64,
    phase: Phase,
    counts: Counts,
    /// The fault classes that were injected, and whether each has had an effect.
    faults: BTreeMap<FaultClass, bool>,
    nodes: Nodes,
    redis: redis::History,
    calls: BTreeMap<CallId, Call>,
    by_session: BTreeMap<SessionId, BTreeSet<CallId>>,
    /// The writes that each client's causal token is known to cover, by session and client.
    held: BTreeMap<(SessionId, u16), BTreeSet<CallId>>,
    /// The writes that the newest causal token of each session is known to cover.
    newest: BTreeMap<SessionId, BTreeSet<CallId>>,
    /// The latest probe of each session on each node in the comparison phase: its time in microseconds, the
    /// observed state and the state hash.
    compared: BTreeMap<(SessionId, NodeId), (u64, Shown, u128)>,
}

impl Oracle {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            plan: plan.clone(),
            now_us: 0,
            phase: Phase::Chaos,
            counts: Counts::default(),
            faults: BTreeMap::new(),
            nodes: Nodes::new(plan),
            redis: redis::History::default(),
            calls: BTreeMap::new(),
            by_session: BTreeMap::new(),
            held: BTreeMap::new(),
            newest: BTreeMap::new(),
            compared: BTreeMap::new(),
        }
    }

    pub(crate) fn learn(&mut self, at_us: u64, happening: &Happening) {
        self.now_us = at_us;
        self.nodes.learn(at_us, happening);
        self.redis.learn(at_us, happening);
        match happening {
            Happening::Phase(phase) => self.phase = *phase,
            Happening::Invoked { operation, again, shows } => self.invoked((*operation, *again), *shows),
            Happening::Answered { operation, again, answer } => self.answered((*operation, *again), answer),
            Happening::FaultBegan { class, .. } => {
                self.faults.entry(*class).or_default();
            }
            Happening::FaultObserved { class, .. } => {
                self.faults.insert(*class, true);
            }
            Happening::Probed { node, session, shown, state_hash } if self.phase == Phase::Comparison => {
                self.compared.insert((*session, *node), (at_us, shown.clone(), *state_hash));
            }
            // A removed node may return with its old disk and be probed before it learns of its removal. Its
            // probes no longer count.
            Happening::Node { node, state: NodeState::Removed } => {
                self.compared.retain(|(_, looked_at), _| looked_at != node);
            }
            _ => {}
        }
    }

    fn invoked(&mut self, id: CallId, shows: IdName) {
        // Requests of the liveness phase are not in the plan, and are not tracked.
        let Some(mut planned) = self.plan.operations.get(id.0).copied() else { return };
        let is_of_session = planned.action.is_of_session();
        if !is_of_session {
            planned.token = Token::None;
        }
        let covered = match planned.token {
            Token::Own => self.held.get(&(planned.session, planned.client)),
            Token::Newest => self.newest.get(&planned.session),
            Token::None | Token::Forged => None,
        };
        let covered = covered.cloned().unwrap_or_default();
        let (invoked_us, fate) = (self.now_us, Fate::Pending);
        self.calls.insert(id, Call { id, planned, shows, invoked_us, answered_us: None, fate, covered });
        if is_of_session {
            self.by_session.entry(planned.session).or_default().insert(id);
        }
    }

    fn answered(&mut self, id: CallId, answer: &Answer) {
        let (count, fate) = match answer {
            Answer::Acknowledged { node } => (&mut self.counts.succeeded, Fate::Acknowledged(*node)),
            Answer::Partly { node } => (&mut self.counts.unknown, Fate::Partly(*node)),
            Answer::Read { node, shown } => (&mut self.counts.succeeded, Fate::Read(*node, shown.clone())),
            Answer::Refused(refusal) => (&mut self.counts.refused, Fate::Refused(*refusal)),
            Answer::Unknown => (&mut self.counts.unknown, Fate::Unknown),
        };
        *count += 1;
        if let Some(call) = self.calls.get_mut(&id) {
            call.answered_us = Some(self.now_us);
            call.fate = fate;
            self.hands_out_token(id);
        }
    }

    /// Updates the modeled causal tokens after a response.
    ///
    /// The response's token covers the writes of the request's token, the request's own write and the values
    /// that it read. It also covers all earlier writes that the node accepted and has not lost.
    fn hands_out_token(&mut self, id: CallId) {
        let Some(call) = self.calls.get(&id) else { return };
        if !call.planned.action.is_of_session() {
            return;
        }
        let node = match &call.fate {
            Fate::Acknowledged(node) | Fate::Read(node, Shown::Live(_)) => *node,
            Fate::Unknown if self.plan.level == Level::Full => {
                // The client may now have a token from an unknown node, so assume nothing about what it
                // covers.
                let (session, client) = (call.planned.session, call.planned.client);
                self.held.remove(&(session, client));
                self.newest.remove(&session);
                return;
            }
            _ => return,
        };
        let mut named = call.covered.clone();
        named.extend(self.made_at(call.planned.session, node, call.invoked_us, self.now_us));
        if call.planned.action.is_write() {
            named.insert(id);
        }
        if let Fate::Read(_, Shown::Live(content)) = &call.fate {
            named.extend(content.attributes.values().filter_map(|value| self.only_writer(value)));
        }
        let (session, client) = (call.planned.session, call.planned.client);
        let tokens =
            [self.held.entry((session, client)).or_default(), self.newest.entry(session).or_default()];
        for token in tokens {
            // Core-level clients merge their tokens, but the client library keeps only the latest one.
            if self.plan.level == Level::Full {
                token.clear();
            }
            token.extend(named.iter().copied());
        }
    }

    /// Returns the request that wrote `value`, unless its operation was sent twice and the writer is
    /// ambiguous.
    fn only_writer(&self, value: &str) -> Option<CallId> {
        let operation = operation_of(value.as_bytes())?;
        let is_sent = |again| self.calls.contains_key(&(operation, again));
        (is_sent(false) && !is_sent(true)).then_some((operation, false))
    }

    pub(crate) fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the fault classes that were injected, and whether each has had an effect.
    pub(crate) fn faults(&self) -> BTreeMap<FaultClass, bool> {
        self.faults.clone()
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the earliest time at which a probe that was recorded at `at_us` may have started.
    ///
    /// A probe is instantaneous at the core level, but is a request that takes time at the full level.
    pub(crate) fn probed_us_min(&self, at_us: u64) -> u64 {
        match self.plan.level {
            Level::Core => at_us,
            Level::Full => at_us.saturating_sub(PROBE_US_MAX),
        }
    }

    /// Returns the request with this ID. Requests of the liveness phase are not tracked.
    pub(crate) fn call(&self, id: CallId) -> Option<&Call> {
        self.calls.get(&id)
    }

    /// Returns all requests that have been sent for a session so far.
    pub(crate) fn calls(&self, session: SessionId) -> impl Iterator<Item = &Call> + Clone {
        let ids = self.by_session.get(&session).into_iter().flatten();
        ids.filter_map(|id| self.calls.get(id))
    }

    /// Returns the requests that may have changed a session: all of its writes that were not rejected.
    pub(crate) fn effects(&self, session: SessionId) -> impl Iterator<Item = &Call> + Clone {
        self.calls(session).filter(|call| call.may_have_effect())
    }

    /// Returns whether a session is part of the plan. Sessions of the liveness phase are not, so the oracle
    /// does not know their writes.
    pub(crate) fn is_planned(&self, session: SessionId) -> bool {
        session.0 < self.plan.shape.sessions
    }

    /// Returns every session that a tracked request has targeted.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.by_session.keys().copied()
    }

    /// Returns the latest probe of each session on each node in the comparison phase, as `(session, node,
    /// at_us, observed, state_hash)`.
    pub(crate) fn compared(&self) -> impl Iterator<Item = (SessionId, NodeId, u64, &Shown, u128)> {
        let looks = self.compared.iter();
        looks.map(|((session, node), (at_us, shown, hash))| (*session, *node, *at_us, shown, *hash))
    }

    /// Returns the session state that a request's response reveals, and the responding node if it is known.
    pub(crate) fn shown_by<'a>(&self, call: &'a Call) -> Option<(Option<NodeId>, &'a Shown)> {
        const ABSENT: &Shown = &Shown::Absent;
        const REVOKED: &Shown = &Shown::Revoked;
        const ROTATED: &Shown = &Shown::Rotated;
        match &call.fate {
            Fate::Read(node, shown) => Some((Some(*node), shown)),
            Fate::Refused(Refusal::NotFound) if call.planned.action != Action::Create => Some((None, ABSENT)),
            Fate::Refused(Refusal::Revoked) if call.planned.action != Action::Create => Some((None, REVOKED)),
            Fate::Refused(Refusal::Rotated) => Some((None, ROTATED)),
            _ => None,
        }
    }
}
