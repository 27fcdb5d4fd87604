//! Failover, timeouts and errors of unary gRPC requests, which are sent individually instead of over a
//! multiplexed stream.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_proto::cluster::v1::GetLayoutRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use tonic::{Code, Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::client::{Client, RequestSettings};
use crate::error::{Error, from_unary_failure};
use crate::retry::{AttemptError, try_each_node};
use crate::runtime;
use crate::transport::Channel;

/// How long a node has to respond to a probe before the next node is probed too.
const PROBE_DELAY: Duration = Duration::from_millis(250);

impl Client {
    /// Like [`Self::send_unary_with_failover`], but starts with a local node that has just responded. A frozen node would
    /// use up the timeout, and could still apply a logout much later, so the request itself cannot be hedged.
    pub(crate) async fn send_to_responsive_node<Payload: Clone, T, F>(
        &self,
        request: Payload,
        settings: RequestSettings,
        rpc: impl Fn(Channel, tonic::Request<Payload>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let (mut channels, local_count) = self.inner.all_channels();
        let limit = settings.deadline.saturating_duration_since(runtime::now()) / 2;
        if let Some(local) = channels.get(..local_count).filter(|local| local.len() > 1)
            && let Ok(Some(index)) =
                tokio::time::timeout(limit, find_responsive_node(local, PROBE_DELAY.min(limit / 4))).await
        {
            channels[..local_count].rotate_left(index);
        }
        self.send_unary_with_failover(channels, request, settings, rpc).await
    }

    /// Sends a unary gRPC request to each of `nodes` in turn, until one succeeds, one returns an error that
    /// is not retryable, or the deadline passes.
    pub(crate) async fn send_unary_with_failover<Node, Payload: Clone, T, F>(
        &self,
        nodes: Vec<Node>,
        request: Payload,
        settings: RequestSettings,
        rpc: impl Fn(Node, tonic::Request<Payload>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let deadline = settings.deadline;
        let send = |node| {
            // Give the node all of the remaining time, because it may have to wait for other regions.
            let remaining = deadline.saturating_duration_since(runtime::now());
            let mut message = tonic::Request::new(request.clone());
            message.set_timeout(remaining);
            let response = await_with_timeout(remaining, rpc(node, message));
            // Some of these requests are writes, so an unknown outcome must be reported to the caller.
            async {
                response
                    .await
                    .map(Response::into_inner)
                    .map_err(|error| AttemptError::classify_write_error(error, None))
            }
        };
        try_each_node(nodes, Some(deadline), send).await
    }
}

/// Probes the nodes in order of preference, so that a healthy cluster needs only one probe.
async fn find_responsive_node(channels: &[Channel], delay: Duration) -> Option<usize> {
    let mut probes = FuturesUnordered::new();
    for (index, channel) in channels.iter().enumerate() {
        let mut node = ClusterServiceClient::new(channel.clone());
        probes.push(async move {
            // A rejection, for example by a rate limit, also shows that the node is running.
            let error = node.get_layout(GetLayoutRequest {}).await.err();
            error.is_none_or(|status| !is_transport_error(&status)).then_some(index)
        });
        if let Ok(Some(Some(index))) = tokio::time::timeout(delay, probes.next()).await {
            return Some(index);
        }
    }
    probes.filter_map(std::future::ready).next().await
}

/// Makes the response of a node without `feature` retryable, because another node may be upgraded.
pub(crate) fn skip_older_node(status: Status, feature: &str) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }
    let details = ErrorDetails::with_error_info("UNSUPPORTED_REQUEST", "sojourn", []);
    let message = format!("this release has no {feature}; upgrade all nodes first");
    Status::with_error_details(Code::Unavailable, message, details)
}

/// Waits up to `limit` for a gRPC response, and converts a failure into an `Error`.
pub(crate) async fn await_with_timeout<T>(
    limit: Duration,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, Error> {
    let deadline = runtime::now() + limit;
    match tokio::time::timeout_at(deadline, response).await {
        // The channel also enforces the timeout that is sent to the node, and its timer may fire before this
        // one.
        Ok(Err(status)) if is_transport_error(&status) && runtime::now() >= deadline => {
            Err(Error::DeadlineExceeded)
        }
        Ok(result) => result.map_err(|status| from_unary_failure(&status)),
        Err(_) => Err(Error::DeadlineExceeded),
    }
}

/// Returns true if `status` comes from the local channel or connection, and not from a node's response.
fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}
