//! Fetches the partition layout at startup, and keeps it up to date in the background.

use std::cmp::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::{GetLayoutRequest, GetStatusRequest, Layout, WatchLayoutRequest};
use tokio::sync::oneshot;

use super::routes::RoutingSnapshot;
use super::{ClientInner, urls};
use crate::config::ClientConfig;
use crate::error::{Error, from_unary_failure};
use crate::retry::{AttemptError, Backoff, RetryLimits, run_with_retries, try_each_node};
use crate::routing::{NodeIdentity, RouteTarget};
use crate::runtime::{self, Environment};
use crate::transport::{Channel, Dialer};

/// The maximum backoff before reopening a failed stream of partition layout updates, in milliseconds.
const RECONNECT_BACKOFF_MS_MAX: u32 = 5_000;

/// The partition layout from the first endpoint that responded, and the region that the client will prefer.
pub(super) struct InitialLayout {
    pub(super) layout: Layout,
    pub(super) preferred_region: String,
}

/// Tries the configured endpoints in order until one returns the partition layout. Repeats with backoff until
/// `request_timeout_ms` has passed.
pub(super) async fn fetch_initial_layout(
    config: &ClientConfig,
    environment: &Environment,
    dialer: &Dialer,
) -> Result<InitialLayout, Error> {
    let channels: Vec<Channel> =
        config.endpoints.iter().map(|seed| dialer.create_channel(seed, None)).collect();
    let deadline = runtime::now() + Duration::from_millis(config.request_timeout_ms.into());
    // However short the deadline is, a silent endpoint leaves time for the next one.
    let share_ms = config.request_timeout_ms.div_ceil(if channels.len() > 1 { 2 } else { 1 });
    let attempt_timeout = Duration::from_millis(config.connect_timeout_ms.min(share_ms).into());
    let try_endpoint = |channel: Channel| async move {
        let response = async {
            if dialer.uses_api_key() {
                urls::check_api_key(channel.clone(), &config.endpoints).await
            } else {
                fetch_layout_from_endpoint(
                    channel.clone(),
                    config.region.as_deref(),
                    config.message_bytes_max,
                )
                .await
            }
        };
        let attempt_deadline = runtime::now() + attempt_timeout;
        let result = tokio::time::timeout_at(deadline.min(attempt_deadline), response).await;
        if let (Err(_), Channel::Url(silent)) = (&result, &channel) {
            silent.reconnect();
        }
        result.unwrap_or(Err(Error::DeadlineExceeded)).map_err(AttemptError::classify_endpoint_error)
    };
    let rounds = RetryLimits {
        attempts_max: u32::MAX,
        deadline: Some(deadline),
        backoff: Some(Backoff::new(config, config.backoff_max_ms, environment)),
    };
    let mut round = |_| {
        let response = try_each_node(channels.clone(), Some(deadline), try_endpoint);
        async { response.await.map_err(AttemptError::classify_endpoint_error) }
    };
    run_with_retries(rounds, &mut round).await
}

async fn fetch_layout_from_endpoint(
    channel: Channel,
    preferred_region: Option<&str>,
    message_bytes_max: usize,
) -> Result<InitialLayout, Error> {
    let mut client = ClusterServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
    let layout =
        client.get_layout(GetLayoutRequest {}).await.map_err(|status| from_unary_failure(&status))?;
    let (headers, layout, _) = layout.into_parts();
    if layout.nodes.is_empty() {
        return Err(Error::unavailable("the cluster has no active nodes yet"));
    }
    if let Some(preferred_region) =
        preferred_region.or_else(|| headers.get(sojourn_proto::metadata::REGION)?.to_str().ok())
    {
        return Ok(InitialLayout { layout, preferred_region: preferred_region.to_owned() });
    }
    // Nodes of earlier releases report their region only here, which needs the role `operate`.
    let status =
        client.get_status(GetStatusRequest::default()).await.map_err(|status| from_unary_failure(&status))?;
    let preferred_region = status.into_inner().node.map(|node| node.region);
    let preferred_region = preferred_region
        .ok_or_else(|| Error::protocol_violation("the GetStatus response has no node field"))?;
    Ok(InitialLayout { layout, preferred_region })
}

/// Keeps the client's copy of the partition layout up to date until the last clone of the client is dropped.
pub(super) async fn watch_layout_until_shutdown(
    client: Weak<ClientInner>,
    shutdown_rx: oneshot::Receiver<()>,
) {
    tokio::select! {
        _ = shutdown_rx => {}
        () = watch_layout_with_reconnects(&client) => {}
    }
}

async fn watch_layout_with_reconnects(client: &Weak<ClientInner>) {
    let mut watcher = LayoutWatcher::default();
    while let Some(delay) = watcher.watch_until_stream_fails(client).await {
        tokio::time::sleep(delay).await;
    }
}

/// The failover state of the task that streams partition layout updates. It determines which node or endpoint
/// the task connects to next.
#[derive(Default)]
struct LayoutWatcher {
    /// The indexes of the nodes that this task has already tried to stream the layout from. The task skips
    /// them until it has tried every node. Otherwise it would keep retrying the nodes in its own region, even
    /// if they were permanently gone.
    tried_node_indexes: Vec<usize>,
    /// How many attempts to watch the cluster's partition assignment have failed since the last update
    /// arrived.
    consecutive_failures: u32,
    /// True if every node in the current layout has been tried, and none has sent a layout.
    all_nodes_unreachable: bool,
}

impl LayoutWatcher {
    /// Streams partition layout updates from one node until the stream fails, and returns the delay before
    /// the next attempt. Returns `None` if the client was dropped.
    async fn watch_until_stream_fails(&mut self, client: &Weak<ClientInner>) -> Option<Duration> {
        let (mut cluster, watched_node, limit) = {
            let inner = client.upgrade()?;
            let (channel, watched_node) = self.choose_next_server(&inner)?;
            let limit = Duration::from_millis(inner.config.request_timeout_ms.into());
            (inner.cluster_client_from_channel(channel), watched_node, limit)
        };
        // Count the attempt as failed in advance. Receiving a layout resets the count.
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        let watch = tokio::time::timeout(limit, cluster.watch_layout(WatchLayoutRequest {})).await;
        if let Ok(Ok(response)) = watch {
            let mut layouts = response.into_inner();
            while let Ok(Some(layout)) = layouts.message().await {
                let inner = client.upgrade()?;
                install_layout(&inner, &layout, self.all_nodes_unreachable);
                // Node indexes can change with each layout, so look the watched node up again.
                let index = watched_node.as_ref().and_then(|node| inner.routes().table.node_index(node));
                *self = Self { tried_node_indexes: index.into_iter().collect(), ..Self::default() };
            }
        }
        let inner = client.upgrade()?;
        if self.tried_node_indexes.len() >= inner.routes().node_pools.len() {
            (self.tried_node_indexes, self.all_nodes_unreachable) =
                (Vec::new(), self.consecutive_failures > 0);
        }
        Some(inner.backoff(RECONNECT_BACKOFF_MS_MAX).delay_after_attempt(self.consecutive_failures.max(1)))
    }

    /// Chooses the server to stream partition layout updates from next. After each failure, alternates
    /// between a node from the current layout and a seed address from the configuration.
    ///
    /// The seed addresses are needed in case all nodes have moved. The layout then has only old addresses,
    /// but the seeds' host names resolve to the new ones.
    fn choose_next_server(&mut self, inner: &ClientInner) -> Option<(Channel, Option<NodeIdentity>)> {
        let endpoints = &inner.config.endpoints;
        let attempt = usize::try_from(self.consecutive_failures).ok()?;
        if attempt % 2 == 1 {
            let endpoint = endpoints.get((attempt / 2).checked_rem(endpoints.len())?)?;
            return Some((inner.dialer.create_channel(endpoint, None), None));
        }
        let routes = inner.routes();
        let failures =
            |node: &super::node::NodeConnectionPool| node.health.routing_penalty(true, || inner.uptime());
        let (index, node) = routes.choose_node(
            RouteTarget::AnyNode,
            inner.next_round_robin_offset(),
            &self.tried_node_indexes,
            failures,
        )?;
        self.tried_node_indexes.push(index);
        Some((node.unary_channel()?, Some(node.identity.clone())))
    }
}

/// Replaces the client's routing table with one built from `layout`, if `layout` is newer than the current
/// one. If `all_nodes_unreachable` is true, the current table is useless, so any layout replaces it. A layout
/// without nodes is always ignored.
fn install_layout(inner: &ClientInner, layout: &Layout, all_nodes_unreachable: bool) {
    let current: Arc<RoutingSnapshot> = inner.routes();
    let is_newer = match (layout.version, layout.epoch)
        .cmp(&(current.table.layout_version, current.table.layout_raft_index))
    {
        // Revoking or replacing a node's certificate changes only the list of nodes.
        Ordering::Equal => {
            layout.nodes.iter().map(|node| &node.name).ne(current.table.nodes.iter().map(|node| &node.name))
        }
        order => order.is_gt(),
    };
    if layout.nodes.is_empty() || !is_newer && !all_nodes_unreachable {
        return;
    }
    tracing::debug!(version = layout.version, nodes = layout.nodes.len(), "layout changed");
    inner.set_routes(RoutingSnapshot::new(
        layout,
        &inner.preferred_region,
        &current,
        &inner.dialer,
        &inner.config,
    ));
}
