//! A request that could not finish synchronously. It runs at its owner, or as a transaction in its own task.
//! Either way it completes even if the client disconnects, because it may be a logout or have keys locked.

use std::sync::Arc;

use smallvec::SmallVec;
use sojourn_model::session::Key;
use sojourn_service::internal::{BlockCounts, ForwardedReply};
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{RedisFastPathContext, RedisSlowPathReason, UnacknowledgedWrites};
use tokio::sync::oneshot;
use tracing::{Instrument, Span};

use super::pipeline::{EncodedReplies, InFlightKeyAccess, ReplyPipeline, wait_until_acknowledged};
use super::request::{OwnedRequest, Wait};
use crate::client::ClientContext;
use crate::forwarded::FORWARDED_COMMAND_BYTES_MAX;
use crate::protocol::{ProtocolVersion, Reply};

pub(super) struct WaitingCommand {
    client: Arc<ClientContext>,
    version: ProtocolVersion,
    permit: RequestPermit<'static>,
    span: Span,
    request: OwnedRequest,
    reply_sender: oneshot::Sender<Outcome>,
    /// Whether this is a read whose reply must wait for earlier ones.
    is_reading_ahead: bool,
}

enum Outcome {
    Reply(EncodedReplies),
    /// It starts only when the connection can send its reply. Hundreds of them would exceed the buffer limit.
    LargeRead(Box<dyn FnOnce() -> oneshot::Receiver<Outcome> + Send>),
}

/// Returns `None` if the connection must close.
async fn wait_for_reply(mut outcome: oneshot::Receiver<Outcome>) -> Option<EncodedReplies> {
    loop {
        match outcome.await.ok()? {
            Outcome::Reply(reply) => return Some(reply),
            Outcome::LargeRead(start) => outcome = start(),
        }
    }
}

impl WaitingCommand {
    /// Reserves the position of the request's reply in the pipeline.
    pub(super) fn enqueue(
        client: &Arc<ClientContext>,
        pipeline: &mut ReplyPipeline,
        version: ProtocolVersion,
        (permit, span): (RequestPermit<'_>, Span),
        keys: SmallVec<[Key; 1]>,
        request: OwnedRequest,
    ) -> Self {
        let (reply_sender, reply) = oneshot::channel();
        let is_reading_ahead = pipeline.has_queued_replies() && !request.access().is_write();
        pipeline.enqueue_pending_reply(
            &client.server_state.key_service,
            InFlightKeyAccess { keys, access: request.access() },
            request.memory_bytes(),
            Box::pin(wait_for_reply(reply)),
        );
        let permit = permit.into_owned();
        Self { client: client.clone(), version, permit, span, request, reply_sender, is_reading_ahead }
    }

    /// Runs the request in a task, after the connection's commands that share a key with it, unless both only read.
    /// `keys` must be sorted.
    pub(super) fn start_in_order(
        client: &Arc<ClientContext>,
        pipeline: &mut ReplyPipeline,
        version: ProtocolVersion,
        guards: (RequestPermit<'_>, Span),
        keys: SmallVec<[Key; 1]>,
        request: OwnedRequest,
    ) {
        let predecessors = pipeline.take_conflicting_commands(&keys, request.access().is_write());
        let only_key = keys.first().copied().filter(|_| keys.len() == 1);
        let waiting = Self::enqueue(client, pipeline, version, guards, keys, request);
        let run = async move {
            predecessors.await;
            match only_key {
                Some(key) => waiting.attempt(key).await,
                None => waiting.spawn(None),
            }
        };
        client.server_state.env.spawn.spawn("redis.command", Box::pin(run));
    }

    async fn attempt(self, key: Key) {
        let client = self.client.clone();
        let service = &client.server_state.key_service;
        let mut output = Vec::new();
        let mut writes = UnacknowledgedWrites::default();
        let counts = {
            let Some(mut batch) = service.begin_batch(client.namespace()) else { return self.spawn(None) };
            let attempted = self.span.in_scope(|| {
                self.request.attempt(
                    &client,
                    self.version,
                    (&mut batch, &self.permit),
                    key,
                    (&mut output, &mut writes),
                )
            });
            match attempted {
                Ok(counts) => counts,
                Err(wait) => return self.forward_or_spawn(&batch, key, wait),
            }
        };
        if self.is_reading_ahead && output.len() > FORWARDED_COMMAND_BYTES_MAX {
            return self.postpone_large_read(None);
        }
        self.request.count(&client, &self.permit, &output, counts);
        writes.add_span(self.span.clone());
        if wait_until_acknowledged(service, writes).await {
            self.send_encoded(output);
        }
    }

    /// Continues a request on the single key `key`, whose attempt had to `wait`.
    pub(super) fn forward_or_spawn(self, batch: &RedisFastPathContext<'_>, key: Key, wait: Wait) {
        let may_write = self.request.access().is_write();
        let is_eligible = wait.is_some_and(|wait| may_write || wait == RedisSlowPathReason::NoPartitionLease)
            && self.request.may_be_forwarded(&self.client);
        let Some(route) = is_eligible.then(|| batch.route_command(&self.permit, key, may_write)).flatten()
        else {
            return self.spawn(wait);
        };
        let command = self.request.describe_for_owner(&self.client, self.version);
        let service = self.client.server_state.key_service.clone();
        service.forward_command(route, command, self.span.clone(), move |result| match result {
            Some(Ok(reply)) => self.send_forwarded_reply(&reply, wait),
            Some(Err(failure)) => self.send(&failure.into(), None),
            None => self.spawn(wait),
        });
    }

    fn send_forwarded_reply(self, reply: &ForwardedReply, wait: Wait) {
        let Some(output) = &reply.output else { return self.postpone_large_read(wait) };
        self.client.apply_effects_of_forwarded_command(self.request.key_name(), reply);
        self.request.count(&self.client, &self.permit, output, Some(reply.counts));
        self.send_encoded(output.to_vec());
    }

    fn postpone_large_read(mut self, wait: Wait) {
        let (reply_sender, reply) = oneshot::channel();
        let connection = std::mem::replace(&mut self.reply_sender, reply_sender);
        self.is_reading_ahead = false;
        let start = move || {
            self.spawn(wait);
            reply
        };
        drop(connection.send(Outcome::LargeRead(Box::new(start))));
    }

    fn spawn(self, wait: Wait) {
        let spawner = self.client.server_state.env.spawn.clone();
        let span = self.span.clone();
        let run = async move {
            let transaction = self.request.run_transaction(&self.client, &self.permit, wait);
            let (reply, counts) = self.client.server_state.key_service.run_with_forwarding(transaction).await;
            if self.is_reading_ahead && reply.memory_bytes() > FORWARDED_COMMAND_BYTES_MAX {
                return self.postpone_large_read(wait);
            }
            self.send(&reply, counts);
        };
        spawner.spawn("redis.command", Box::pin(run.instrument(span)));
    }

    fn send(self, reply: &Reply, counts: Option<BlockCounts>) {
        let mut output = Vec::new();
        reply.encode(self.version, &mut output);
        self.request.count(&self.client, &self.permit, &output, counts);
        // Otherwise, dropping the sender closes the connection after the earlier replies.
        if !self.client.server_state.must_disconnect_instead_of(reply) {
            self.send_encoded(output);
        }
    }

    fn send_encoded(self, bytes: Vec<u8>) {
        let charge = self.client.buffer_memory_account.track_memory(bytes.len());
        // Sending fails only if the connection has closed.
        drop(self.reply_sender.send(Outcome::Reply(EncodedReplies { bytes, charge: Some(charge) })));
    }
}
