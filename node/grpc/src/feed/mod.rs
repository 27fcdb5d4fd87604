//! Implements `sojourn.feed.v1.FeedService`, the change feed.
//!
//! A stream reads the log only when its client is ready for more events. A slow client therefore uses no
//! buffer memory on the node, and catches up from the log for as long as the log retains its entries.

mod cursor;
mod events;
mod expiries;
mod request;
mod watcher;

use std::pin::Pin;
use std::sync::Arc;

use futures::stream::{Stream, StreamExt};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::feed_service_server::FeedService;
use sojourn_service::service::RequestPermit;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use self::watcher::FeedWatcher;
use super::access::{RequiresGrant, end_stream_when_grant_removed};
use super::handler::RequestHandler;
use super::keep_alive::with_keepalive_messages;
use super::stall_timeout::with_stall_timeout;
use super::status::{Failure, Reason};

/// The implementation of the gRPC `FeedService`.
pub(super) struct FeedServiceImpl {
    handler: Arc<RequestHandler>,
    shutdown_token: CancellationToken,
    watch_stream_limiter: Arc<Semaphore>,
}

impl FeedServiceImpl {
    /// Creates the service. Change feed streams end when `shutdown_token` is canceled.
    #[must_use]
    pub(super) fn new(handler: Arc<RequestHandler>, shutdown_token: CancellationToken) -> Self {
        let watch_stream_limiter = Arc::new(Semaphore::new(handler.coordinator.config.feed_watches_max));
        Self { handler, shutdown_token, watch_stream_limiter }
    }

    async fn start_watch(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::WatchRequest,
    ) -> Result<FeedWatcher, Failure> {
        let watch = request::decode_watch_request(permit, request, &self.handler).await?;
        let slot = self.watch_stream_limiter.clone().try_acquire_owned().map_err(|_| {
            let message = "this node has too many open change feed streams (api.feed_watches_max)";
            Failure::new(Reason::Overloaded, message)
        })?;
        Ok(FeedWatcher::new(self.handler.clone(), watch, slot))
    }
}

#[tonic::async_trait]
impl FeedService for FeedServiceImpl {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<pb::WatchEvents, Status>> + Send>>;

    async fn watch(&self, request: Request<pb::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let caller = self.handler.identify_caller(request.extensions())?;
        let request = request.into_inner();
        let permit = request.authorize(&caller).map_err(Failure::into_status)?;
        let watcher = self
            .handler
            .request_service
            .open_response_stream_with_audit(&permit, self.start_watch(&permit, request))
            .await;
        let watcher = watcher.map_err(Failure::into_status)?;
        let messages = futures::stream::try_unfold(watcher, |mut watcher| async move {
            let message = watcher.next_message().await.map_err(Failure::into_status)?;
            Ok(Some((message, watcher)))
        });
        let messages = with_keepalive_messages(messages, || Ok(pb::WatchEvents::default()));
        let until_stopped = end_stream_when_grant_removed(messages, permit)
            .take_until(self.shutdown_token.clone().cancelled_owned());
        let spawn = &*self.handler.coordinator.env.spawn;
        Ok(Response::new(Box::pin(with_stall_timeout(until_stopped, spawn))))
    }
}
