//! Sends a `Create` with a login at most once.
//!
//! Each attempt would get its own session ID, even at the same node. The unused session would count toward the
//! user's session limit, and could evict one that is in use.

use std::time::Duration;

use sojourn_proto::session::v1::CreateRequest;

use super::hedge::responds_within;
use super::{NodeConnectionPool, Reply, RequestSettings, RoutedRequest};
use crate::client::liveness::capped;
use crate::error::Error;
use crate::retry::AttemptError;

pub(super) fn is_unrepeatable(create: &CreateRequest) -> bool {
    create.adopted_session_id.is_empty()
        && create.changes.as_ref().is_some_and(|changes| changes.set_auth.is_some())
}

impl RoutedRequest<'_> {
    /// Probes the node first, because the login cannot fail over once it was sent.
    pub(super) async fn attempt_login(&self, node: &NodeConnectionPool) -> Result<Reply, AttemptError> {
        let client = self.client;
        let tried = self.tried_node_indexes.len();
        if tried < self.routes.node_pools.len() && tried <= client.config.retries_max as usize {
            let _trial = node.health.start_trial();
            let timeout = Duration::from_millis(client.config.attempt_timeout_ms.into());
            if !responds_within(node, capped(timeout, self.settings.deadline)).await {
                node.health.record_failure(client.uptime(), 0);
                return Err(AttemptError::Retryable(Error::unavailable("a node did not respond to a probe")));
            }
        }
        // No attempt can follow a timeout, so this one may use all of the remaining time.
        let settings = RequestSettings { waits_for_replicas: true, ..self.settings };
        match client.attempt_at_node(node, None, &self.request, settings).await {
            Err(AttemptError::OutcomeUnknown(error, _)) => Err(AttemptError::NonRetryable(error)),
            outcome => outcome,
        }
    }
}
