//! The change feed.
//!
//! A stream reads the log only when its client is ready for more events. A slow client therefore uses no
//! buffer memory on the node, and catches up from the log for as long as the log retains its entries.
//!
//! Start reading at `watcher`. It passes the writes from `log_reader` to `events` or, in state mode, to `states`.

mod cursor;
mod events;
mod expiries;
mod expiry_scan;
mod gaps;
mod log_reader;
mod outbox;
mod request;
mod states;
mod values;
mod watcher;

use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt};
use sojourn_base::status::{Failure, Reason};
use sojourn_proto::feed::v1 as pb;
use tokio::sync::Semaphore;

use self::watcher::FeedWatcher;
use super::permit::end_stream_when_grant_removed;
use super::{RequestPermit, SessionRequestService};
use crate::access::Role;

/// Opens change feed streams, and limits their number.
pub struct ChangeFeedService {
    service: Arc<SessionRequestService>,
    watch_stream_limiter: Arc<Semaphore>,
}

impl ChangeFeedService {
    /// Creates the service, which allows `api.feed_watches_max` open streams.
    #[must_use]
    pub fn new(service: Arc<SessionRequestService>) -> Self {
        let watch_stream_limiter = Arc::new(Semaphore::new(service.coordinator.config.feed_watches_max));
        Self { service, watch_stream_limiter }
    }

    /// Streams the events of the permit's namespace, for as long as the client keeps its grant.
    ///
    /// # Errors
    /// The client lacks the `watch` role, the request is invalid, or this node cannot serve another stream.
    pub async fn watch(
        &self,
        permit: RequestPermit<'static>,
        request: pb::WatchRequest,
    ) -> Result<BoxStream<'static, Result<pb::WatchEvents, Failure>>, Failure> {
        permit.require_role(Role::Watch)?;
        let watcher =
            self.service.open_response_stream_with_audit(&permit, self.start_watch(&permit, request)).await?;
        let messages = stream::try_unfold(watcher, |mut watcher| async move {
            Ok(Some((watcher.next_message().await?, watcher)))
        });
        Ok(end_stream_when_grant_removed(messages, permit).boxed())
    }

    async fn start_watch(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::WatchRequest,
    ) -> Result<FeedWatcher, Failure> {
        let watch = request::decode_watch_request(permit, request, &self.service).await?;
        let slot = self.watch_stream_limiter.clone().try_acquire_owned().map_err(|_| {
            let message = "this node has too many open change feed streams (api.feed_watches_max)";
            Failure::new(Reason::Overloaded, message)
        })?;
        FeedWatcher::start(self.service.clone(), watch, slot).await
    }
}
