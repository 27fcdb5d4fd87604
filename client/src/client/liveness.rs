//! Finds a node that responds, so that a frozen one cannot use up the deadline of a unary request.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered, StreamExt};
use sojourn_proto::cluster::v1::GetLayoutRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tokio::time::Instant;

use super::ClientInner;
use super::node::NodeConnectionPool;
use crate::runtime;
use crate::transport::Channel;
use crate::unary::is_transport_error;

/// How long a node may be silent before an equally suitable one is probed too.
const PROBE_DELAY: Duration = Duration::from_millis(250);

impl ClientInner {
    /// Returns the index of the first of `nodes` to respond, or `None` if all connections fail. Probes start in
    /// order of preference, so a healthy cluster needs only one.
    pub(super) async fn find_responsive_node(
        &self,
        nodes: &[Arc<NodeConnectionPool>],
        deadline: Instant,
    ) -> Option<usize> {
        let mut probes = FuturesUnordered::new();
        for (index, node) in nodes.iter().enumerate() {
            probes.push(async move { responds(node).await.then_some(index) });
            let Some(next) = nodes.get(index + 1) else { break };
            match tokio::time::timeout(capped(self.head_start(node, next), deadline), probes.next()).await {
                Ok(Some(Some(index))) => return Some(index),
                Ok(_) => {}
                Err(_) => {
                    if let Some(Channel::Url(channel)) = node.unary_channel() {
                        channel.reconnect();
                    }
                }
            }
        }
        probes.filter_map(std::future::ready).next().await
    }

    /// Waits until another of `nodes` responds while the first one does not, and returns its index. A slow request
    /// proves nothing by itself, because its node may be waiting for other regions.
    pub(super) async fn wait_until_overtaken(
        &self,
        nodes: &[Arc<NodeConnectionPool>],
        deadline: Instant,
    ) -> usize {
        let interval = capped(PROBE_DELAY, deadline);
        loop {
            tokio::time::sleep(interval).await;
            if let Some(index @ 1..) = self.find_responsive_node(nodes, deadline).await {
                return index;
            }
        }
    }

    /// A brief pause must not divert a request to another region, where its effects would be visible here only
    /// later. Any URL may lead to another region.
    fn head_start(&self, node: &NodeConnectionPool, next: &NodeConnectionPool) -> Duration {
        let is_next_as_good = node.identity.region == next.identity.region || self.has_failed_recently(node);
        if is_next_as_good && !self.dialer.uses_api_key() {
            PROBE_DELAY
        } else {
            Duration::from_millis(self.config.attempt_timeout_ms.into())
        }
    }

    pub(super) fn has_failed_recently(&self, node: &NodeConnectionPool) -> bool {
        node.health.routing_penalty(false, || self.uptime()) > 0
    }
}

/// Shortens a wait for one node, so that most of the remaining time is left for the others.
pub(super) fn capped(wait: Duration, deadline: Instant) -> Duration {
    /// Shorter waits would take a busy node for a frozen one.
    const SHARE_MIN: Duration = Duration::from_millis(25);
    wait.min((deadline.saturating_duration_since(runtime::now()) / 4).max(SHARE_MIN))
}

async fn responds(node: &NodeConnectionPool) -> bool {
    let error = match node.unary_channel() {
        // The HTTP port has no cluster service. An empty stream needs no particular role.
        Some(channel @ Channel::Url(_)) => {
            SessionServiceClient::new(channel).pipeline(stream::empty()).await.err()
        }
        Some(channel) => ClusterServiceClient::new(channel).get_layout(GetLayoutRequest {}).await.err(),
        None => return false,
    };
    // A rejection, for example by a rate limit, also shows that the node is running.
    error.is_none_or(|status| !is_transport_error(&status))
}
