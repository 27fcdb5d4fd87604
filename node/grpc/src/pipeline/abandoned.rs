//! Applies the logouts that were still queued or unread when their `Pipeline` stream ended.

use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt, stream};
use sojourn_base::transport::StreamMemoryTracker;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::{PipelineRequest, RevokeRequest};
use sojourn_service::access::Caller;
use sojourn_service::service::RequestSource;
use tonic::Status;

use super::PipelineResponseStream;
use crate::convert;
use crate::handler::{FirstAttemptOutcome, RequestHandler};

const CONCURRENT_LOGOUTS_MAX: usize = 16;

impl<S, R> Drop for PipelineResponseStream<S, R>
where
    S: Stream<Item = Result<PipelineRequest, Status>> + Unpin,
{
    fn drop(&mut self) {
        // Without a runtime, the whole node is being dropped.
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let mut logouts = Vec::new();
        loop {
            while let Some(queued) = self.unstarted_requests.pop(Duration::ZERO) {
                if let Some(Call::Revoke(logout)) = queued.request.call {
                    logouts.push((logout, queued.memory_guard));
                }
            }
            // HTTP/2 keeps the messages that arrived before a reset, up to the flow-control window.
            let unread = self.request_stream.as_mut().and_then(|requests| requests.next().now_or_never()?);
            let Some(Ok(message)) = unread else { break };
            self.unstarted_requests.push(message.calls, Duration::ZERO, self.memory_meter.as_deref());
        }
        if logouts.is_empty() {
            return;
        }
        let handler = self.handler.clone();
        let caller = self.caller.clone();
        let source = self.request_source;
        let apply_all = stream::iter(logouts).for_each_concurrent(
            CONCURRENT_LOGOUTS_MAX,
            move |(logout, memory_guard)| {
                let handler = handler.clone();
                let caller = caller.clone();
                async move {
                    apply_logout(&handler, &caller, source, logout).await;
                    drop(memory_guard);
                    tokio::task::consume_budget().await;
                }
            },
        );
        let account = self.memory_meter.as_deref().map(StreamMemoryTracker::account);
        drop(self.handler.pipeline_logouts.run(apply_all.boxed(), account));
    }
}

async fn apply_logout(
    handler: &RequestHandler,
    caller: &Caller,
    source: RequestSource,
    logout: RevokeRequest,
) {
    // Nobody would read the receipt.
    let mut call = Call::Revoke(RevokeRequest { wait: None, ..logout });
    let (method, namespace) = convert::take_method_and_namespace(&mut call);
    let Ok(permit) = handler.request_service.acquire_permit(caller, method, &namespace) else { return };
    let outcome = handler.start_request(&permit, call, source, |_, _, _| Ok(()));
    if let FirstAttemptOutcome::NeedsAsyncCompletion(pending) = outcome {
        handler.finish_request(&permit, pending, None).await;
    }
}
