//! The failover loop of unary gRPC requests, which are sent individually instead of over a multiplexed stream.

use std::sync::Arc;

use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

use super::node::NodeConnectionPool;
use super::{Client, ClientInner, RequestSettings};
use crate::error::Error;
use crate::retry::{AttemptError, RetryLimits, RetryableRequest, run_with_retries};
use crate::routing::RouteTarget;
use crate::runtime;
use crate::transport::Channel;
use crate::unary::await_with_timeout;

/// When a request checks that its node is responsive.
#[derive(Clone, Copy)]
enum Probe {
    BeforeSending,
    WhileWaiting,
}

struct UnaryRequest<'c, Payload, Rpc> {
    client: &'c ClientInner,
    /// In order of preference.
    untried: Vec<Arc<NodeConnectionPool>>,
    probe: Probe,
    deadline: Instant,
    payload: Payload,
    rpc: Rpc,
}

impl Client {
    /// Sends a request that may write, only to nodes that have just responded. A frozen node could still apply
    /// it much later, for example a logout after the user's next login.
    pub(crate) async fn send_to_responsive_node<Payload: Clone + Send, T: Send, F>(
        &self,
        payload: Payload,
        settings: RequestSettings,
        rpc: impl Fn(Channel, Request<Payload>) -> F + Send,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        self.send_to_responsive_node_except(None, payload, settings, rpc).await
    }

    /// Like [`Self::send_to_responsive_node`], but skips the node named `avoided` if there is another.
    pub(crate) async fn send_to_responsive_node_except<Payload: Clone + Send, T: Send, F>(
        &self,
        avoided: Option<&str>,
        payload: Payload,
        settings: RequestSettings,
        rpc: impl Fn(Channel, Request<Payload>) -> F + Send,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let client = &*self.inner;
        let mut untried = client.nodes_for_unary_request(RouteTarget::AnyNode);
        let is_allowed = |node: &Arc<NodeConnectionPool>| avoided != Some(node.identity.name.as_str());
        if untried.iter().any(is_allowed) {
            untried.retain(is_allowed);
        }
        let deadline = settings.deadline;
        let mut request =
            UnaryRequest { client, untried, probe: Probe::BeforeSending, deadline, payload, rpc };
        run_with_retries(request.limits(), &mut request).await
    }

    /// Sends a request that changes nothing. It needs no probe unless its response is late.
    pub(crate) async fn send_unary_read<Payload: Clone + Send, T: Send, F>(
        &self,
        target: RouteTarget,
        payload: Payload,
        rpc: impl Fn(Channel, Request<Payload>) -> F + Send,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let client = &*self.inner;
        let untried = client.nodes_for_unary_request(target);
        let deadline = self.settings_for_read(None, None).deadline;
        let mut request =
            UnaryRequest { client, untried, probe: Probe::WhileWaiting, deadline, payload, rpc };
        run_with_retries(request.limits(), &mut request).await
    }
}

impl ClientInner {
    /// Puts the local nodes before the remote ones, each with the healthy ones first.
    pub(super) fn sort_by_preference(&self, nodes: &mut [Arc<NodeConnectionPool>]) {
        nodes.sort_by_cached_key(|node| {
            (node.identity.region != self.preferred_region, self.has_failed_recently(node))
        });
    }

    /// Returns the nodes in order of preference.
    pub(super) fn nodes_for_unary_request(&self, target: RouteTarget) -> Vec<Arc<NodeConnectionPool>> {
        let routes = self.routes();
        let order = routes.table.nodes_by_preference(target, self.next_round_robin_offset());
        let mut nodes: Vec<_> = order.filter_map(|index| routes.node_pools.get(index).cloned()).collect();
        self.sort_by_preference(&mut nodes);
        if self.dialer.uses_api_key() {
            // A load balancer may choose another node for a second attempt.
            nodes.extend_from_within(..);
        }
        nodes
    }
}

impl<Payload, Rpc> UnaryRequest<'_, Payload, Rpc> {
    fn limits(&self) -> RetryLimits<'static> {
        let attempts_max = u32::try_from(self.untried.len()).unwrap_or(u32::MAX);
        RetryLimits { attempts_max, deadline: Some(self.deadline), backoff: None }
    }

    /// Puts the nodes before `index` last, for this request and for later ones.
    fn skip_to(&mut self, index: usize) {
        for silent in self.untried.iter().take(index) {
            silent.health.record_failure(self.client.uptime(), 0);
        }
        self.untried.rotate_left(index);
    }
}

impl<Payload, Rpc, F, T> RetryableRequest for UnaryRequest<'_, Payload, Rpc>
where
    Payload: Clone + Send,
    Rpc: Fn(Channel, Request<Payload>) -> F + Send,
    F: Future<Output = Result<Response<T>, Status>> + Send,
    T: Send,
{
    type Reply = T;

    async fn send_attempt(&mut self, number: u32) -> Result<T, AttemptError> {
        let timed_out = || AttemptError::Retryable(Error::DeadlineExceeded);
        let client = self.client;
        let deadline = self.deadline;
        let has_alternative = self.untried.len() > 1;
        if matches!(self.probe, Probe::BeforeSending) && (has_alternative || number > 1) {
            let found = timeout_at(deadline, client.find_responsive_node(&self.untried, deadline)).await;
            // If every connection fails, the request itself yields the cause.
            self.skip_to(found.map_err(|_| timed_out())?.unwrap_or(0));
        }
        let channel = self.untried.first().and_then(|node| node.unary_channel());
        let channel = channel.ok_or_else(AttemptError::no_active_nodes)?;
        // A responsive node gets all of the remaining time, because it may have to wait for other regions.
        let remaining = deadline.saturating_duration_since(runtime::now());
        let mut message = Request::new(self.payload.clone());
        message.set_timeout(remaining);
        let response = await_with_timeout(remaining, (self.rpc)(channel, message));
        let outcome = match self.probe {
            Probe::BeforeSending => {
                response.await.map_err(|error| AttemptError::classify_write_error(error, None))
            }
            Probe::WhileWaiting => tokio::select! {
                biased;
                outcome = response => outcome.map_err(AttemptError::classify_idempotent_request_error),
                index = client.wait_until_overtaken(&self.untried, deadline), if has_alternative => {
                    self.skip_to(index);
                    return Err(timed_out());
                }
            },
        };
        self.untried.remove(0);
        outcome.map(Response::into_inner)
    }
}
