//! Runs the plan's operations: the simulated clients, and the nodes' handling of their requests.

mod client;
mod id;
mod request;
mod routing;
mod serve;

use std::collections::{BTreeMap, BTreeSet};

use crdts::CvRDT;
use sojourn_node::session::{Key, Partition, VersionVector};

use crate::internal::plan::{Plan, SessionId};
use crate::internal::record::SessionIdVersion;
use crate::known_ids::KnownSessionIds;

pub(super) use client::spawn_clients;
pub(super) use request::{ClientRequest, RequestKind, build_create_request, encode_causal_token};
pub(super) use routing::send_request;
pub(super) use serve::to_observed_state;

/// The namespace that all simulated sessions belong to.
pub(super) const NAMESPACE: &str = "web";

/// The secret key with which the simulated cluster hashes session IDs into session keys.
pub(super) const SESSION_ID_HASH_KEY: [u8; 32] = [9; 32];

/// What the simulated clients know about the sessions, such as their IDs and causal tokens.
pub(super) struct ClientSessionTracker {
    partition_count: u32,
    created_sessions: BTreeSet<SessionId>,
    /// When the first create request for each session was sent, in microseconds.
    first_create_sent_at_us: BTreeMap<SessionId, u64>,
    /// The causal token that each client has for each session.
    causal_tokens_by_client: BTreeMap<(u16, SessionId), VersionVector>,
    /// For each session, a causal token that covers every write that any client has seen.
    merged_causal_token_by_session: BTreeMap<SessionId, VersionVector>,
    known_ids_by_session: BTreeMap<SessionId, KnownSessionIds>,
    /// The session ID that each operation sent, by operation index. A retry must send the same ID.
    sent_session_id_by_operation: BTreeMap<usize, SessionIdVersion>,
    /// The number of sessions created as background load, outside the plan.
    pub(super) background_load_session_count: u32,
    /// The number of clients that have not finished their operations.
    pub(super) running_client_count: usize,
}

impl ClientSessionTracker {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            partition_count: plan.shape.partition_count,
            created_sessions: BTreeSet::new(),
            first_create_sent_at_us: BTreeMap::new(),
            causal_tokens_by_client: BTreeMap::new(),
            merged_causal_token_by_session: BTreeMap::new(),
            known_ids_by_session: BTreeMap::new(),
            sent_session_id_by_operation: BTreeMap::new(),
            background_load_session_count: 0,
            running_client_count: 0,
        }
    }

    pub(super) fn session_key(session: SessionId) -> Key {
        Key::derive(&SESSION_ID_HASH_KEY, NAMESPACE, &format!("session {}", session.0))
    }

    pub(super) fn partition_of_session(&self, session: SessionId) -> Partition {
        Self::session_key(session).partition(self.partition_count)
    }

    fn merge_causal_token(&mut self, client: u16, session: SessionId, token: &VersionVector) {
        self.causal_tokens_by_client.entry((client, session)).or_default().merge(token.clone());
        self.merged_causal_token_by_session.entry(session).or_default().merge(token.clone());
    }
}
