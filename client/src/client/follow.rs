//! Fetches the partition layout at startup, and keeps it up to date in the background.

use std::sync::{Arc, Weak};
use std::time::Duration;

use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::{GetLayoutRequest, GetStatusRequest, Layout, WatchLayoutRequest};
use tokio::sync::oneshot;
use tonic::transport::Channel;

use super::Inner;
use super::routes::Routes;
use crate::config::ClientConfig;
use crate::error::{Error, from_unary};
use crate::next_node::{Limits, Pauses, Problem, ask_each, ask_in_turn};
use crate::routing::{Place, TableNode};
use crate::runtime::{self, Environment};
use crate::transport::Dialer;

/// The maximum backoff before reconnecting a failed layout watch, in milliseconds.
const REFRESH_PAUSE_MS_MAX: u32 = 5_000;

/// The layout from the first endpoint that responded, and the region that the client will prefer.
pub(super) struct Seen {
    pub(super) layout: Layout,
    pub(super) region: String,
}

/// Tries the endpoints in order until one returns a layout. Repeats with backoff until `request_timeout_ms`
/// has passed.
pub(super) async fn first_layout(
    config: &ClientConfig,
    environment: &Environment,
    dialer: &Dialer,
) -> Result<Seen, Error> {
    let channels: Vec<Channel> = config.endpoints.iter().map(|seed| dialer.channel(seed, None)).collect();
    let deadline = runtime::now() + Duration::from_millis(config.request_timeout_ms.into());
    let ask = |channel| async move {
        let asked = ask_seed(channel, config.region.as_deref(), config.message_bytes_max);
        let limit = runtime::now() + Duration::from_millis(config.connect_timeout_ms.into());
        let seen = tokio::time::timeout_at(deadline.min(limit), asked).await;
        seen.unwrap_or(Err(Error::DeadlineExceeded)).map_err(Problem::of_endpoint)
    };
    let rounds = Limits {
        attempts_max: u32::MAX,
        deadline: Some(deadline),
        pauses: Some(Pauses::new(config, config.backoff_max_ms, environment)),
    };
    let mut round = |_| {
        let asked = ask_each(channels.clone(), Some(deadline), ask);
        async { asked.await.map_err(Problem::of_endpoint) }
    };
    ask_in_turn(rounds, &mut round).await
}

async fn ask_seed(channel: Channel, region: Option<&str>, message_bytes_max: usize) -> Result<Seen, Error> {
    let mut client = ClusterServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
    let layout = client.get_layout(GetLayoutRequest {}).await.map_err(|status| from_unary(&status))?;
    let (headers, layout, _) = layout.into_parts();
    if layout.nodes.is_empty() {
        return Err(Error::unavailable("the cluster has no active nodes yet"));
    }
    if let Some(region) = region.or_else(|| headers.get(sojourn_proto::metadata::REGION)?.to_str().ok()) {
        return Ok(Seen { layout, region: region.to_owned() });
    }
    // Nodes of earlier releases report their region only here, which needs the role `operate`.
    let status =
        client.get_status(GetStatusRequest::default()).await.map_err(|status| from_unary(&status))?;
    let region = status.into_inner().node.map(|node| node.region);
    let region = region.ok_or_else(|| Error::protocol("the GetStatus response has no node field"))?;
    Ok(Seen { layout, region })
}

/// Keeps the client's layout up to date until the last clone of the client is dropped.
pub(super) async fn layout(client: Weak<Inner>, ended: oneshot::Receiver<()>) {
    tokio::select! {
        _ = ended => {}
        () = watch_for_ever(&client) => {}
    }
}

async fn watch_for_ever(client: &Weak<Inner>) {
    let mut followed = Followed::default();
    while let Some(pause) = followed.watch_once(client).await {
        tokio::time::sleep(pause).await;
    }
}

/// The layout watch's failover state, which decides which node or endpoint to watch next.
#[derive(Default)]
struct Followed {
    /// The indexes of nodes that are skipped until all others have been tried. Otherwise the client would
    /// keep retrying the nodes in its own region, even if they are permanently gone.
    left: Vec<usize>,
    /// The number of failed attempts since the last layout was received.
    failures: u32,
    /// True if every node in the current layout has been tried, and none has sent a layout.
    is_lost: bool,
}

impl Followed {
    /// Watches one node's layout until the stream fails, and returns the delay before the next attempt.
    /// Returns `None` if the client was dropped.
    async fn watch_once(&mut self, client: &Weak<Inner>) -> Option<Duration> {
        let (mut cluster, asked, limit) = {
            let inner = client.upgrade()?;
            let (channel, asked) = self.choose(&inner)?;
            let limit = Duration::from_millis(inner.config.request_timeout_ms.into());
            (inner.cluster_over(channel), asked, limit)
        };
        // Count the attempt as failed in advance. Receiving a layout resets the count.
        self.failures = self.failures.saturating_add(1);
        let watch = tokio::time::timeout(limit, cluster.watch_layout(WatchLayoutRequest {})).await;
        if let Ok(Ok(response)) = watch {
            let mut layouts = response.into_inner();
            while let Ok(Some(layout)) = layouts.message().await {
                let inner = client.upgrade()?;
                adopt(&inner, &layout, self.is_lost);
                // Node indexes can change with each layout, so look the watched node up again.
                let index = asked.as_ref().and_then(|node| inner.routes().table.index_of(node));
                *self = Self { left: index.into_iter().collect(), ..Self::default() };
            }
        }
        let inner = client.upgrade()?;
        if self.left.len() >= inner.routes().nodes.len() {
            (self.left, self.is_lost) = (Vec::new(), self.failures > 0);
        }
        Some(inner.pauses(REFRESH_PAUSE_MS_MAX).after(self.failures.max(1)))
    }

    /// Chooses the next server to watch, alternating between layout nodes and configured endpoints after each
    /// failure.
    ///
    /// The endpoints are needed because all nodes may have moved to new addresses, which the endpoints' host
    /// names still resolve to.
    fn choose(&mut self, inner: &Inner) -> Option<(Channel, Option<TableNode>)> {
        let endpoints = &inner.config.endpoints;
        let turn = usize::try_from(self.failures).ok()?;
        if turn % 2 == 1 {
            let endpoint = endpoints.get((turn / 2).checked_rem(endpoints.len())?)?;
            return Some((inner.dialer.channel(endpoint, None), None));
        }
        let routes = inner.routes();
        let failures = |node: &super::node::Node| node.health.failures(true, || inner.since_start());
        let (index, node) = routes.choose(Place::Anywhere, inner.next_spread(), &self.left, failures)?;
        self.left.push(index);
        Some((node.channel()?, Some(node.identity.clone())))
    }
}

/// Installs `layout` if it is newer than the current one. If all known nodes are unreachable, installs it
/// even if it is not newer, because the current layout is useless. Always ignores a layout without nodes.
fn adopt(inner: &Inner, layout: &Layout, is_lost: bool) {
    let before: Arc<Routes> = inner.routes();
    let is_newer = (layout.version, layout.epoch) > (before.table.version, before.table.epoch);
    if layout.nodes.is_empty() || !is_newer && !is_lost {
        return;
    }
    tracing::debug!(version = layout.version, nodes = layout.nodes.len(), "layout changed");
    inner.set_routes(Routes::new(layout, &inner.region, &before, &inner.dialer, &inner.config));
}
