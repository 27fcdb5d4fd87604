//! Implements `sojourn.feed.v1.FeedService`.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::feed_service_server::FeedService;
use sojourn_service::internal::ChangeFeedService;
use sojourn_service::internal::readiness::Verdict;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::handler::RequestHandler;
use super::keep_alive::with_keepalive_messages;
use super::stall_timeout::with_stall_timeout;
use super::status::Failure;

/// Clients detect a frozen node by the absence of messages.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(600);
/// A node keeps its streams through a fault that is shorter than this.
const FAULT_TOLERANCE: Duration = Duration::from_secs(1);

pub(super) struct FeedServiceImpl {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) feed: Arc<ChangeFeedService>,
    /// Ends the open streams when it is canceled.
    pub(super) shutdown_token: CancellationToken,
}

#[tonic::async_trait]
impl FeedService for FeedServiceImpl {
    type WatchStream = BoxStream<'static, Result<pb::WatchEvents, Status>>;

    async fn watch(&self, request: Request<pb::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let states = request.get_ref().states;
        let messages = self.feed.watch(permit, request.into_inner()).await.map_err(Failure::into_status)?;
        let messages = messages.map_err(Failure::into_status);
        let until_stopped = with_keepalive_messages(messages, HEARTBEAT_INTERVAL, move || {
            Ok(pb::WatchEvents { states, ..Default::default() })
        })
        .take_until(wait_until_faulty(self.handler.readiness.watch()))
        .take_until(self.shutdown_token.clone().cancelled_owned());
        let spawn = &*self.handler.coordinator.env.spawn;
        Ok(Response::new(Box::pin(with_stall_timeout(until_stopped, spawn))))
    }
}

/// Waits until clients should use another node. A node that has lost its peers would just seem to have no events.
async fn wait_until_faulty(mut verdicts: watch::Receiver<Verdict>) {
    while verdicts.wait_for(Verdict::disconnects_clients).await.is_ok() {
        tokio::time::sleep(FAULT_TOLERANCE).await;
        if verdicts.borrow().disconnects_clients() {
            return;
        }
    }
}
