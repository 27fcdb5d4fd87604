//! Sends one request over the nodes' multiplexed streams. Chooses the node for each attempt, and classifies
//! the outcome.

mod hedge;
mod login;
mod missed_quorum;
mod region_fallback;

use std::sync::Arc;
use std::time::Duration;

use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{Changes, RotateRequest};
use tokio::time::Instant;

use super::node::NodeConnectionPool;
use super::routes::RoutingSnapshot;
use super::{Client, ClientInner, RequestSettings};
use crate::error::{Error, from_wire};
use crate::pipeline::PipelineError;
use crate::retry::{AttemptError, RetryLimits, RetryableRequest, run_with_retries};
use crate::routing::RouteTarget;
use crate::runtime;

/// The maximum amount by which the timeout sent to a node is shorter than the client's own timeout, in
/// milliseconds. The node then times out first, so the caller gets the node's more informative error.
const NODE_TIMEOUT_REDUCTION_MS_MAX: u128 = 50;

/// A request and the failover state that it keeps between attempts.
struct RoutedRequest<'c> {
    client: &'c ClientInner,
    route_target: RouteTarget,
    request: Call,
    settings: RequestSettings,
    /// True if the request may be retried at another node, even when an earlier attempt may already have been
    /// applied.
    can_retry_at_another_node: bool,
    routes: Arc<RoutingSnapshot>,
    round_robin_offset: usize,
    /// The indexes in `routes` of the nodes that have already been tried.
    tried_node_indexes: Vec<usize>,
    node_pinned_for_retries: Option<NodePinnedForRetries>,
}

/// The node that must receive all retries of a write that may already have been applied. Another node may not
/// know the write's idempotency key, and would then apply the write again.
struct NodePinnedForRetries {
    node_pool: Arc<NodeConnectionPool>,
    /// The node's incarnation (a number that increases at each restart) when it received the write, if known.
    node_incarnation: Option<u64>,
}

impl Client {
    /// Sends a request to the preferred node for `route_target`, and retries or fails over if that node
    /// fails.
    pub(crate) async fn send_request(
        &self,
        route_target: RouteTarget,
        request: Call,
        settings: RequestSettings,
    ) -> Result<Reply, Error> {
        let client = &*self.inner;
        let limits = RetryLimits {
            attempts_max: client.config.retries_max.saturating_add(1),
            deadline: Some(settings.deadline),
            backoff: Some(client.backoff(client.config.backoff_max_ms)),
        };
        let mut routed = RoutedRequest {
            client,
            route_target,
            can_retry_at_another_node: is_safe_to_retry_at_another_node(&request),
            request,
            settings,
            routes: client.routes(),
            round_robin_offset: client.next_round_robin_offset(),
            tried_node_indexes: Vec::new(),
            node_pinned_for_retries: None,
        };
        run_with_retries(limits, &mut routed).await
    }
}

impl RetryableRequest for RoutedRequest<'_> {
    type Reply = Reply;

    async fn send_attempt(&mut self, number: u32) -> Result<Reply, AttemptError> {
        if number > 1 {
            self.refresh_routes();
        }
        let (node_pool, required_incarnation) = match &self.node_pinned_for_retries {
            Some(pinned) => (Arc::clone(&pinned.node_pool), pinned.node_incarnation),
            None => {
                let (index, node_pool) = self.choose_next_node().ok_or_else(AttemptError::no_active_nodes)?;
                self.tried_node_indexes.push(index);
                (node_pool, None)
            }
        };
        let outcome = if let Call::Create(create) = &self.request
            && login::is_unrepeatable(create)
        {
            self.attempt_login(&node_pool).await
        } else if self.should_hedge() {
            let next_node = || self.choose_next_node().map(|(_, node_pool)| node_pool);
            self.client.attempt_with_hedging(&node_pool, next_node, &self.request, self.settings).await
        } else if self.should_watch_node() {
            self.client.attempt_while_responsive(&node_pool, &self.request, self.settings).await
        } else {
            self.client.attempt_at_node(&node_pool, required_incarnation, &self.request, self.settings).await
        };
        match outcome {
            Err(AttemptError::NonRetryable(error)) if self.node_pinned_for_retries.is_none() => {
                self.retry_in_unchecked_region(error).await
            }
            Err(AttemptError::OutcomeUnknown(error, _)) if self.can_retry_at_another_node => {
                Err(AttemptError::classify_idempotent_request_error(error))
            }
            Err(AttemptError::OutcomeUnknown(unknown_outcome, node_incarnation)) => {
                // The write may have been applied, and another node would apply it a second time. Send all
                // further attempts to this node.
                self.node_pinned_for_retries = Some(NodePinnedForRetries { node_pool, node_incarnation });
                Err(AttemptError::OutcomeUnknown(unknown_outcome, node_incarnation))
            }
            outcome => outcome,
        }
    }
}

impl RoutedRequest<'_> {
    /// Switches this request to the client's latest routing table. If the table has changed, forgets which
    /// nodes were tried, because node indexes differ between tables.
    ///
    /// A write that must be retried at one specific node keeps that node's old address. A new address would
    /// not help: it means that the node has restarted, and has forgotten the write's idempotency key.
    fn refresh_routes(&mut self) {
        let newest = self.client.routes();
        if !Arc::ptr_eq(&newest, &self.routes) {
            (self.routes, self.tried_node_indexes) = (newest, Vec::new());
        }
    }

    /// Returns the most preferred node that has not been tried. If all nodes have been tried, returns the
    /// most preferred one again.
    fn choose_next_node(&self) -> Option<(usize, Arc<NodeConnectionPool>)> {
        let failures = |node: &NodeConnectionPool| {
            node.health.routing_penalty(self.can_retry_at_another_node, || self.client.uptime())
        };
        let (index, node) = self.routes.choose_node(
            self.route_target,
            self.round_robin_offset,
            &self.tried_node_indexes,
            failures,
        )?;
        Some((index, Arc::clone(node)))
    }

    /// Returns true if a frozen node would use up the deadline, although another one could serve the request.
    fn should_watch_node(&self) -> bool {
        self.can_retry_at_another_node
            && self.client.config.retries_max > 0
            && self.tried_node_indexes.len() < self.routes.node_pools.len()
            && self.client.attempt_deadline_and_timeout(self.settings).0 >= self.settings.deadline
    }

    /// Returns true if the request may also be sent to a second node when the first seems unresponsive.
    fn should_hedge(&self) -> bool {
        is_safe_to_hedge(&self.request)
            && self.settings.needs_only_local_region
            && self.node_pinned_for_retries.is_none()
            && self.client.config.retries_max > 0
    }
}

impl ClientInner {
    /// Sends the request to `node` once, and marks the node as healthy or unhealthy depending on the outcome.
    /// `required_incarnation`, if set, is the node's restart counter at an earlier attempt. The request is
    /// not sent if the node has restarted since then.
    async fn attempt_at_node(
        &self,
        node: &NodeConnectionPool,
        required_incarnation: Option<u64>,
        call: &Call,
        settings: RequestSettings,
    ) -> Result<Reply, AttemptError> {
        let Some(pipeline) = node.next_pipeline() else {
            return Err(AttemptError::classify_idempotent_request_error(Error::unavailable(
                "no stream to the node is available",
            )));
        };
        let _trial = node.health.start_trial();
        let responses_before = pipeline.received_response_count();
        let (attempt_deadline, timeout_ms) = self.attempt_deadline_and_timeout(settings);
        let failure = match pipeline
            .send_request(Some(call.clone()), required_incarnation, timeout_ms, attempt_deadline)
            .await
        {
            Ok(Reply::Error(error)) => {
                let error = from_wire(error);
                if matches!(error, Error::Partial(_))
                    && attempt_deadline < settings.deadline
                    && let Some(reply) = Box::pin(self.await_missed_quorum(&pipeline, call, settings)).await
                {
                    node.health.record_success();
                    return Ok(reply);
                }
                if indicates_unhealthy_node(&error) {
                    node.health.record_failure(self.uptime(), error.retry_after_ms());
                    // More handshakes would only add to an overload.
                    if !matches!(error, Error::Overloaded(_)) {
                        node.rebalance(&pipeline);
                    }
                }
                return Err(match is_write(call) {
                    true => AttemptError::classify_write_error(error, pipeline.node_incarnation()),
                    false => AttemptError::classify_idempotent_request_error(error),
                });
            }
            Ok(reply) => {
                node.health.record_success();
                return Ok(reply);
            }
            Err(failure) => failure,
        };
        let attempt_error = match failure {
            PipelineError::Shed(error) => AttemptError::Shed(error),
            PipelineError::OutcomeUnknown(error) if is_write(call) => {
                AttemptError::classify_possibly_applied_write(error, pipeline.node_incarnation())
            }
            PipelineError::OutcomeUnknown(error) | PipelineError::NotExecuted(error) => {
                AttemptError::classify_idempotent_request_error(error)
            }
        };
        // If the node responded to other requests in the meantime, it is slow on this request but not down.
        let is_unresponsive = pipeline.is_closed() || pipeline.received_response_count() == responses_before;
        if is_unresponsive && !matches!(attempt_error, AttemptError::NonRetryable(_)) {
            node.health.record_failure(self.uptime(), 0);
            // A retry that is meant for another process was not sent, so it is no reason to leave this one.
            let was_withheld =
                required_incarnation.zip(pipeline.node_incarnation()).is_some_and(|(a, b)| a != b);
            if !was_withheld && !matches!(attempt_error, AttemptError::Shed(_)) {
                node.rebalance(&pipeline);
            }
        }
        Err(attempt_error)
    }

    /// Returns the client's deadline for one attempt, and the slightly shorter timeout to send to the node,
    /// in milliseconds.
    fn attempt_deadline_and_timeout(&self, settings: RequestSettings) -> (Instant, u32) {
        let now = runtime::now();
        let remaining = settings.deadline.saturating_duration_since(now);
        let attempt_timeout = Duration::from_millis(self.config.attempt_timeout_ms.into());
        let window = if settings.waits_for_replicas { remaining } else { remaining.min(attempt_timeout) };
        let window_ms = window.as_millis();
        let node_timeout_ms = window_ms - (window_ms / 10).min(NODE_TIMEOUT_REDUCTION_MS_MAX);
        // Send at least 1, because 0 selects the node's default timeout.
        (now + window, u32::try_from(node_timeout_ms).unwrap_or(u32::MAX).max(1))
    }
}

fn is_write(call: &Call) -> bool {
    !matches!(call, Call::Get(_) | Call::BatchGet(_) | Call::Receipt(_))
}

/// Returns true if the error concerns the node as a whole and not only this request: the node is not ready,
/// is overloaded, or its storage failed.
fn indicates_unhealthy_node(error: &Error) -> bool {
    matches!(error.reason(), "NOT_READY" | "OVERLOADED" | "STORE_FAILED")
}

/// Returns whether `changes` leaves all attributes, counters and sets unchanged. A login does not count as a
/// change here, because repeating it has the same effect and yields the same session ID.
fn has_no_content_changes(changes: &Changes) -> bool {
    let Changes { set_attributes, remove_attributes, add_counters, change_sets, .. } = changes;
    set_attributes.is_empty()
        && remove_attributes.is_empty()
        && add_counters.is_empty()
        && change_sets.is_empty()
}

/// Returns true if a request is safe to send to two nodes concurrently (hedging).
fn is_safe_to_hedge(call: &Call) -> bool {
    !matches!(call, Call::Rotate(_)) && is_safe_to_retry_at_another_node(call)
}

/// Returns true if a request can be retried at another node, even though the first node may already have
/// applied it.
///
/// The request must be harmless to apply twice, because other nodes may not know its idempotency key. An
/// anonymous `Create` with a node-generated ID qualifies: repeating it only leaves an extra, unused session.
fn is_safe_to_retry_at_another_node(call: &Call) -> bool {
    match call {
        Call::Get(_) | Call::BatchGet(_) | Call::Touch(_) | Call::Revoke(_) | Call::Receipt(_) => true,
        Call::Create(create) => create.adopted_session_id.is_empty() && !login::is_unrepeatable(create),
        Call::Rotate(rotate) => may_rotation_fail_over(rotate),
        Call::Update(_) => false,
    }
}

/// Returns true if a rotation with an unknown outcome can be retried at another node.
pub(crate) fn may_rotation_fail_over(rotate: &RotateRequest) -> bool {
    rotate.changes.as_ref().is_none_or(has_no_content_changes)
}
