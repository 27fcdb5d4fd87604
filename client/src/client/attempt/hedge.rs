//! Watches a slow attempt's node. If it is unresponsive, the request is also sent to a second node (hedging), or fails over.

use std::sync::Arc;
use std::time::Duration;

use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use crate::client::liveness::capped;
use crate::client::node::NodeConnectionPool;
use crate::client::{ClientInner, RequestSettings};
use crate::error::Error;
use crate::retry::AttemptError;
use crate::runtime;

/// The delay before each liveness probe of a node that is slow to respond. Each probe also times out after
/// this duration.
const LIVENESS_PROBE_INTERVAL: Duration = Duration::from_millis(125);

impl ClientInner {
    /// Sends the request to `node`. If that node becomes unresponsive, also sends the request to the node
    /// that `second_node` returns. The first success or non-retryable error wins. The request must be safe to
    /// execute twice.
    pub(super) async fn attempt_with_hedging(
        &self,
        node: &NodeConnectionPool,
        second_node: impl FnOnce() -> Option<Arc<NodeConnectionPool>>,
        call: &Call,
        settings: RequestSettings,
    ) -> Result<Reply, AttemptError> {
        let first = self.attempt_at_node(node, None, call, settings);
        tokio::pin!(first);
        tokio::select! {
            biased;
            outcome = &mut first => return outcome,
            () = self.wait_until_unresponsive(node, LIVENESS_PROBE_INTERVAL, settings) => {}
        }
        let Some(second_node) = second_node() else { return first.await };
        let second = self.attempt_at_node(&second_node, None, call, settings);
        tokio::pin!(second);
        tokio::select! {
            outcome = &mut first => match outcome {
                Err(AttemptError::Retryable(_) | AttemptError::Shed(_) | AttemptError::OutcomeUnknown(..)) => second.await,
                result => result,
            },
            outcome = &mut second => match outcome {
                Err(AttemptError::Retryable(_) | AttemptError::Shed(_) | AttemptError::OutcomeUnknown(..)) => first.await,
                result => {
                    // Mark the first node as failed, so that requests that cannot be hedged avoid it too.
                    node.health.record_failure(self.uptime(), 0);
                    result
                }
            },
        }
    }

    /// Sends the request to `node`, and gives up if that node is unresponsive for the attempt timeout. The request
    /// must be safe to retry at another node.
    pub(super) async fn attempt_while_responsive(
        &self,
        node: &NodeConnectionPool,
        call: &Call,
        settings: RequestSettings,
    ) -> Result<Reply, AttemptError> {
        let interval = Duration::from_millis(self.config.attempt_timeout_ms.into()) / 2;
        tokio::select! {
            biased;
            outcome = self.attempt_at_node(node, None, call, settings) => outcome,
            () = self.wait_until_unresponsive(node, interval, settings) => {
                node.health.record_failure(self.uptime(), 0);
                Err(AttemptError::Retryable(Error::DeadlineExceeded))
            }
        }
    }

    /// Completes when `node` fails a liveness probe.
    ///
    /// A slow request does not prove that the node is down, because the node may be looking the session up in
    /// other regions.
    async fn wait_until_unresponsive(
        &self,
        node: &NodeConnectionPool,
        interval: Duration,
        settings: RequestSettings,
    ) {
        let interval = capped(interval, settings.deadline);
        loop {
            tokio::time::sleep(interval).await;
            if !responds_within(node, interval).await {
                return;
            }
        }
    }
}

/// Probes `node` with an empty request. A live node rejects that immediately, before any access check or rate limit.
pub(super) async fn responds_within(node: &NodeConnectionPool, timeout: Duration) -> bool {
    let responses_before = node.response_count();
    let Some(pipeline) = node.next_pipeline() else { return false };
    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    let probe = pipeline.send_request(None, None, timeout_ms, runtime::now() + timeout);
    probe.await.is_ok() || node.response_count() != responses_before
}
