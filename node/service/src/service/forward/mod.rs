//! Forwards a request to a node that stores its session, using the messages of the public gRPC API.

pub mod decode;
pub mod encode;
mod id_cipher;

use std::collections::VecDeque;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::traces;
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::{ExcludedNode, InSyncState, InSyncStatus, NodeFault};
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_replication::ForwardError;
use tracing::Instrument;

pub(crate) use id_cipher::SessionIdCipher;

use super::request::RoutedRequest;
use super::{RequestSource, SessionRequestService, SessionResponse};
use crate::coordinator::{Deadline, SessionOperation};

impl SessionRequestService {
    /// Forwards a request to `replicas` in turn, and returns the first response.
    ///
    /// An idempotent request is hedged: if one replica is slow, the request is sent to the next one as well.
    /// A non-idempotent request cannot be hedged, so it goes to a replica that is known to be responsive, if
    /// there is one.
    pub(super) async fn forward_request(
        &self,
        route: RoutedRequest<'_>,
        operation: &SessionOperation,
        mut replicas: Vec<ReplicaId>,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        if route.source == RequestSource::Peer {
            let message =
                "this replica is catching up, or the request was forwarded using a different layout version";
            return Err(Failure::new(Reason::NoReplica, message));
        }
        self.prepare_to_forward_pinned_write(route, operation)?;
        let send_to = |replica| {
            let mut request =
                route.id_options.add_to(encode::encode_request(route.namespace, route.session_id, operation));
            let wait = deadline.remaining_wait_time(&*self.coordinator.env.clock);
            self.id_cipher.encrypt_request(&mut request);
            let pending = self.replication.forward(replica, request, wait);
            async move {
                let outcome = tokio::select! {
                 biased;
                 outcome = pending.instrument(traces::child_span("forward")) => outcome,
                 () = self.wait_for_eviction(replica) => Err(ForwardError::Broken(replica)),
                };
                (replica, outcome)
            }
        };
        let mut rejection = None;
        let mut may_have_applied = false;
        // Try evicted replicas, and those with overdue responses, last. The sort is stable, so it otherwise keeps the
        // order of preference.
        let in_sync = self.replication.watch_in_sync_status();
        replicas.sort_by_cached_key(|replica| {
            self.replication.is_suspected_down(*replica) || is_evicted(&in_sync.borrow(), *replica)
        });
        let (mut replicas, mut fallbacks): (VecDeque<_>, VecDeque<_>) =
            replicas.into_iter().partition(|replica| self.is_first_choice(*replica, operation));
        let mut in_flight = FuturesUnordered::new();
        loop {
            if replicas.is_empty() {
                replicas = std::mem::take(&mut fallbacks);
            }
            let next = match is_idempotent(operation) {
                true => replicas.pop_front(),
                false => self.pop_responsive_replica(&mut replicas).await,
            };
            in_flight.extend(next.map(send_to));
            let hedge_delay = next
                .filter(|_| is_idempotent(operation))
                .map(|replica| self.replication.failure_suspicion_timeout(replica));
            let (replica, outcome) = tokio::select! {
                completed = in_flight.next() => match completed {
                    Some(completed) => completed,
                    None => break,
                },
                () = tokio::time::sleep(hedge_delay.unwrap_or_default()), if hedge_delay.is_some() => {
                    next.into_iter().for_each(|replica| self.replication.mark_suspected_down(replica));
                    continue;
                }
            };
            // This replica may have applied an earlier attempt, which no other region could recognize.
            if outcome.is_err() && !self.replication.serves_without(replica) {
                fallbacks.clear();
            }
            match outcome {
                // The replica has a different layout or is not ready. It has changed nothing, so trying the
                // next one is safe.
                Ok(Reply::Error(error)) if error.reason == Reason::NoReplica.as_str() => {
                    rejection = Some(Failure::from(error));
                }
                Ok(mut reply) => {
                    self.id_cipher.decrypt_session_id_in_reply(&mut reply);
                    return decode::decode_response(reply);
                }
                Err(error @ ForwardError::Overloaded(_)) => {
                    rejection = Some(Failure::new(Reason::Overloaded, error.to_string()));
                }
                Err(error) if error.is_safe_to_retry() || is_idempotent(operation) => {
                    may_have_applied |= !error.is_safe_to_retry()
                        && matches!(operation, SessionOperation::Touch(_) | SessionOperation::Revoke(_));
                    sojourn_base::debug!(%replica, %error, "cannot forward a request");
                }
                // The replica may have applied the write, so sending it to another replica could apply it
                // twice.
                Err(error) => {
                    let message = format!("{error}; the write may have been applied");
                    return Err(Failure::new(Reason::TimedOut, message));
                }
            }
        }
        let no_replica = || Failure::new(Reason::NoReplica, "no replica of the session is reachable");
        let failure = rejection.unwrap_or_else(no_replica);
        Err(if may_have_applied { failure.with_metadata("applied", "unknown") } else { failure })
    }

    /// Returns `false` for a replica that gets a request only after all others have refused it or were evicted. Retries are
    /// detected within a region, and this node may suspect its neighbors only because it was paused or isolated itself.
    fn is_first_choice(&self, replica: ReplicaId, operation: &SessionOperation) -> bool {
        if operation.key_for_retry_detection().is_none() || sojourn_model::injected_bug!(RetryLeavesRegion) {
            return true;
        }
        let router = &self.coordinator.router;
        router.membership().nodes.get(&replica).is_some_and(|node| node.region == *router.local_region())
            && !self.replication.serves_without(replica)
    }

    /// Completes when the region evicts a replica. One that is evicted already was chosen as the last resort.
    async fn wait_for_eviction(&self, replica: ReplicaId) {
        let mut in_sync = self.replication.watch_in_sync_status();
        let was_evicted = is_evicted(&in_sync.borrow(), replica);
        if was_evicted || in_sync.wait_for(|status| is_evicted(status, replica)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Removes and returns the first responsive replica. If none is responsive, returns the first replica
    /// anyway, because they may all just be slow.
    async fn pop_responsive_replica(&self, replicas: &mut VecDeque<ReplicaId>) -> Option<ReplicaId> {
        if replicas.len() > 1 {
            for (index, replica) in replicas.iter().enumerate() {
                if self.replication.is_responsive(*replica).await {
                    return replicas.remove(index);
                }
            }
        }
        replicas.pop_front()
    }
}

/// A node that shuts down does not count, because its last responses may still be on their way.
fn is_evicted(status: &InSyncStatus, replica: ReplicaId) -> bool {
    let is_faulty =
        |node: &ExcludedNode| !matches!(node.fault(), NodeFault::Stopped | NodeFault::Unspecified);
    status.state() == InSyncState::Member
        && status.excluded.iter().any(|node| node.replica_id == u32::from(replica.0) && is_faulty(node))
}

/// Returns whether running an operation on two replicas has the same effect as running it on one.
fn is_idempotent(operation: &SessionOperation) -> bool {
    match operation {
        SessionOperation::Read(_)
        | SessionOperation::GetRevocationReceipt(_)
        | SessionOperation::Touch(_)
        | SessionOperation::Revoke(_) => true,
        SessionOperation::Create(_) | SessionOperation::Update(_) | SessionOperation::Rotate(_) => false,
    }
}
