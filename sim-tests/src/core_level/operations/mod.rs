//! Runs the plan's operations: the simulated clients, and the nodes' handling of their requests.

mod call;
mod client;
mod id;
mod request;
mod serve;

use std::collections::{BTreeMap, BTreeSet};

use crdts::CvRDT;
use sojourn_node::session::{Key, Partition, VersionVector};

use crate::ids::KnownIds;
use crate::plan::{Plan, SessionId};
use crate::record::IdName;

pub(super) use call::call;
pub(super) use client::run_clients;
pub(super) use request::{Call, Request, creation, token};
pub(super) use serve::shown;

/// The namespace of all sessions at the core level.
pub(super) const NAMESPACE: &str = "web";

/// The cluster's ID key, from which session keys are derived.
pub(super) const SECRET: [u8; 32] = [9; 32];

/// What the simulated clients know about the sessions, such as their IDs and causal tokens.
pub(super) struct Sessions {
    partition_count: u32,
    created: BTreeSet<SessionId>,
    /// When the first create request for each session was sent, in microseconds.
    first_sent_us: BTreeMap<SessionId, u64>,
    /// The causal token that each client has for each session.
    tokens: BTreeMap<(u16, SessionId), VersionVector>,
    /// The causal tokens of all clients, merged per session.
    newest: BTreeMap<SessionId, VersionVector>,
    ids: BTreeMap<SessionId, KnownIds>,
    /// The session ID that each operation presents, so that a retry presents the same ID.
    shown_by: BTreeMap<usize, IdName>,
    /// The number of sessions created as background load, outside the plan.
    pub(super) others: u32,
    /// The number of clients that have not finished their operations.
    pub(super) busy_clients: usize,
}

impl Sessions {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            partition_count: plan.shape.partition_count,
            created: BTreeSet::new(),
            first_sent_us: BTreeMap::new(),
            tokens: BTreeMap::new(),
            newest: BTreeMap::new(),
            ids: BTreeMap::new(),
            shown_by: BTreeMap::new(),
            others: 0,
            busy_clients: 0,
        }
    }

    pub(super) fn key(session: SessionId) -> Key {
        Key::derive(&SECRET, NAMESPACE, &format!("session {}", session.0))
    }

    pub(super) fn partition(&self, session: SessionId) -> Partition {
        Self::key(session).partition(self.partition_count)
    }

    fn learn(&mut self, client: u16, session: SessionId, token: &VersionVector) {
        self.tokens.entry((client, session)).or_default().merge(token.clone());
        self.newest.entry(session).or_default().merge(token.clone());
    }
}
