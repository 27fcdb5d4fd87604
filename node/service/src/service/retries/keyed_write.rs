//! Describes a request that must claim its idempotency key at other replicas.

use sojourn_model::command::Update;
use sojourn_model::internal::attempts::{FIRST_ATTEMPT_PREFIX, RETRY_PREFIX};
use sojourn_model::session::{Key, Partition, ReplicaId};
use sojourn_model::session::{Session, VersionVector};

use super::verdict::Repeatability;
use crate::coordinator::RequestedSession;
use crate::coordinator::{CausalToken, UpdateSessionRequest};

/// A write that needs a claim.
pub(in crate::service) struct KeyedWrite {
    pub(super) key: Key,
    pub(super) partition: Partition,
    pub(super) request_hash: u128,
    pub(super) repeatability: Repeatability,
    /// The partition's other replicas in this region, including those that rebalancing is adding.
    pub(super) peers: Vec<ReplicaId>,
    pub(super) marked_overwrite: Option<MarkedOverwrite>,
}

/// An update of attributes whose idempotency key distinguishes the first attempt from retries.
pub(super) struct MarkedOverwrite {
    pub(super) is_retry: bool,
    pub(super) update: Update,
    /// The writes that the client's read has seen.
    pub(super) read: VersionVector,
}

impl MarkedOverwrite {
    pub(super) fn from_request(update: &UpdateSessionRequest, target: RequestedSession) -> Option<Self> {
        let is_retry = update.options.idempotency_key.starts_with(RETRY_PREFIX);
        if !is_retry && !update.options.idempotency_key.starts_with(FIRST_ATTEMPT_PREFIX) {
            return None;
        }
        let token = CausalToken::decode(&update.options.causal_token).ok();
        let read = token.filter(|token| token.partition == target.partition).map(|token| token.vector);
        // A first attempt without a token is claimed, but a retry may have dropped the token of one that was not.
        let read = read.or_else(|| is_retry.then(VersionVector::new))?;
        let update = update.requested_update().into_owned();
        // The record cannot show whether an attempt has set a timeout that another request then replaced.
        update.idle_timeout_ms.is_none().then_some(Self { is_retry, update, read })
    }

    /// Returns what is left to do if the attributes are written. Another request may have written them, without a touch.
    pub(super) fn remainder(&self) -> Update {
        Update { touch: self.update.touch, exact_deadline: self.update.exact_deadline, ..Update::default() }
    }

    pub(super) fn are_conditions_met(&self, session: &Session) -> bool {
        self.update.expected.iter().all(|it| session.body().is_some_and(|body| it.is_met_by(body)))
    }
}
