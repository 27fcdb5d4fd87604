//! Selects the requests that must claim their idempotency key at other replicas.

use sojourn_model::command::Changes;
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_proto::session::PINNED_IDEMPOTENCY_KEY_PREFIX;
use sojourn_storage::engine::Engine;

use super::RetryDetector;
use super::keyed_write::KeyedWrite;
use super::keyed_write::MarkedOverwrite;
use super::verdict::Repeatability;
use crate::coordinator::{RequestedSession, SessionOperation};
use crate::service::RequestSource;

impl RetryDetector {
    /// Returns `None` if the operation has no idempotency key, or if the engine's own retry detection suffices.
    pub(in crate::service) fn write_to_claim(
        &self,
        target: RequestedSession,
        operation: &SessionOperation,
        source: RequestSource,
    ) -> Option<KeyedWrite> {
        let RequestedSession { key, partition, .. } = target;
        let idempotency_key = operation.key_for_retry_detection()?;
        let engine = &self.coordinator.engine;
        if engine.config().idempotency_items_max == 0 {
            return None;
        }
        let request_hash = Engine::hash_request(&key, idempotency_key);
        // A client can pin its retries to a node, but not to the replica that the node forwards them to. If
        // this node forwarded an earlier attempt, for example while catching up, its table knows the request.
        let is_pinned = source == RequestSource::Client
            && idempotency_key.starts_with(PINNED_IDEMPOTENCY_KEY_PREFIX)
            && !self.table(partition).knows(request_hash);
        if is_pinned {
            return None;
        }
        let peers = self.other_replicas_in_region(partition);
        if peers.is_empty() || engine.find_executed_request(partition, request_hash).is_some() {
            return None;
        }
        let repeatability = repeatability(operation);
        let marked_overwrite = match operation {
            SessionOperation::Update(update) if repeatability == Repeatability::UnlessReplicated => {
                MarkedOverwrite::from_request(update, target)
            }
            _ => None,
        };
        Some(KeyedWrite { key, partition, request_hash, repeatability, peers, marked_overwrite })
    }

    fn other_replicas_in_region(&self, partition: Partition) -> Vec<ReplicaId> {
        let router = &self.coordinator.router;
        let membership = router.membership();
        let regions = membership.layout.replicas_for_writes(partition);
        let replicas = regions.and_then(|regions| regions.get(router.local_region())).into_iter().flatten();
        replicas.copied().filter(|replica| *replica != router.local_replica()).collect()
    }
}

pub(super) fn repeatability(operation: &SessionOperation) -> Repeatability {
    let only_overwrites =
        |changes: &Changes| changes.add_counters.is_empty() && changes.change_sets.is_empty();
    match operation {
        SessionOperation::Rotate(rotate) if only_overwrites(&rotate.changes.changes) => Repeatability::Always,
        SessionOperation::Update(update) => {
            let changes = &update.requested_update().changes;
            if only_overwrites(changes) && changes.set_auth.is_none() {
                Repeatability::UnlessReplicated
            } else {
                Repeatability::Never
            }
        }
        _ => Repeatability::Never,
    }
}
