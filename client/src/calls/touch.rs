//! The request builder for extending a session's idle timeout.

use std::future::IntoFuture;

use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{TouchRequest, TouchResponse};

use super::builder_macros::{send_by_await, write_settings};
use super::unexpected_response_error;
use crate::client::Client;
use crate::error::Error;
use crate::model::{CausalToken, SessionId, Touched};
use crate::routing::RouteTarget;

/// A request that extends a session's idle timeout. Created by [`Client::touch`].
#[must_use = "a request does nothing until it is awaited"]
pub struct TouchCall<'c> {
    client: &'c Client,
    request: TouchRequest,
    timeout_ms: Option<u32>,
}

write_settings!(TouchCall);
send_by_await!(TouchCall, Touched);

impl<'c> TouchCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, id: &SessionId) -> Self {
        let namespace = namespace.to_owned();
        let session_id = id.reveal().to_owned();
        let request = TouchRequest { namespace, session_id, ..TouchRequest::default() };
        Self { client, request, timeout_ms: None }
    }

    /// Changes the session's idle timeout to `timeout_ms` milliseconds as part of the touch. See
    /// [`UpdateCall::idle_timeout_ms`](crate::UpdateCall::idle_timeout_ms) for the limits.
    pub fn idle_timeout_ms(mut self, timeout_ms: u64) -> Self {
        self.request.idle_timeout_ms = Some(timeout_ms);
        self
    }

    async fn send(self) -> Result<Touched, Error> {
        let response = self.send_and_return_raw_response().await?;
        Ok(Touched {
            expires_at_ms: response.expires_at_ms,
            token: CausalToken::from_bytes(response.causal_token),
            replica_id: response.replica_id,
        })
    }

    /// Sends the request and returns the node's protobuf response.
    pub(crate) async fn send_and_return_raw_response(mut self) -> Result<TouchResponse, Error> {
        let settings = self.prepare();
        let _cache_guard =
            self.client.invalidate_cache_during_write(&self.request.namespace, &self.request.session_id);
        let target = RouteTarget::for_session(&self.request.namespace, &self.request.session_id);
        match self.client.send_request(target, Call::Touch(self.request), settings).await? {
            Reply::Touch(response) => Ok(response),
            _ => unexpected_response_error("Touch"),
        }
    }
}
