//! Serves the requests that other nodes forward to this node, using the same handler as client requests.

use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use sojourn_proto::session::v1::{PipelineRequest, PipelineResponse};
use sojourn_replication::ForwardHandler;
use sojourn_service::service::Origin;
use tonic::Status;

use super::ending::Endings;
use super::handler::Handler;
use super::pipeline::{Answers, Plain};

/// Serves forwarded requests locally. A request is never forwarded a second time.
pub(super) struct Forwarded {
    pub(super) handler: Arc<Handler>,
    pub(super) endings: Endings,
}

impl ForwardHandler for Forwarded {
    fn answer(
        &self,
        calls: BoxStream<'static, Result<PipelineRequest, Status>>,
        opens_sealed_ids: bool,
    ) -> BoxStream<'static, Result<PipelineResponse, Status>> {
        // The forwarding node has already authorized the client, so the caller is unrestricted here.
        let caller = self.handler.access.caller(None);
        let handler = self.handler.clone();
        let calls = calls.map_ok(move |mut message| {
            let calls = message.calls.iter_mut().filter_map(|call| call.call.as_mut());
            calls.for_each(|call| handler.service.id_seal().open_call(call));
            message
        });
        let answers =
            Answers::<_, Plain>::new(self.handler.clone(), Origin::Peer, caller, calls, &self.endings);
        // Encrypt the session IDs in the responses only if the forwarding node can decrypt them.
        if !opens_sealed_ids {
            return answers.boxed();
        }
        let handler = self.handler.clone();
        let sealed = answers.map_ok(move |mut message| {
            let replies = message.replies.iter_mut().filter_map(|reply| reply.reply.as_mut());
            replies.for_each(|reply| handler.service.id_seal().seal_reply(reply));
            message
        });
        sealed.boxed()
    }
}
