//! Serves the requests that other nodes forward to this node, using the same handler as client requests.

use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use sojourn_proto::session::v1::{PipelineRequest, PipelineResponse};
use sojourn_replication::ForwardHandler;
use sojourn_service::service::RequestSource;
use tonic::Status;

use super::handler::RequestHandler;
use super::pipeline::{PipelineResponseStream, UnencodedResponseBatch};
use super::stream_shutdown::StreamShutdown;

/// Serves the requests that other nodes have forwarded to this node. A request is never forwarded a second
/// time.
pub(super) struct ForwardedRequestHandler {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) stream_shutdown: StreamShutdown,
}

impl ForwardHandler for ForwardedRequestHandler {
    fn answer(
        &self,
        calls: BoxStream<'static, Result<PipelineRequest, Status>>,
        _opens_sealed_ids: bool,
    ) -> BoxStream<'static, Result<PipelineResponse, Status>> {
        // The forwarding node has already authorized the client, so the caller is unrestricted here.
        let caller = self.handler.access_control.internal_caller();
        let handler = self.handler.clone();
        let calls = calls.map_ok(move |mut message| {
            let calls = message.calls.iter_mut().filter_map(|call| call.call.as_mut());
            calls.for_each(|call| handler.request_service.id_cipher().decrypt_request(call));
            message
        });
        let responses = PipelineResponseStream::<_, UnencodedResponseBatch>::new(
            self.handler.clone(),
            RequestSource::Peer,
            caller,
            calls,
            &self.stream_shutdown,
        );
        let handler = self.handler.clone();
        let encrypted = responses.map_ok(move |mut message| {
            let replies = message.replies.iter_mut().filter_map(|reply| reply.reply.as_mut());
            replies.for_each(|reply| handler.request_service.id_cipher().encrypt_session_id_in_reply(reply));
            message
        });
        encrypted.boxed()
    }
}
