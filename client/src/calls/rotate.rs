//! The request builder for rotating a session's ID.

use std::future::IntoFuture;

use sojourn_proto::session::v1::RotateRequest;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::builder_macros::{send_by_await, write_settings};
use super::unexpected_response_error;
use crate::client::{Client, may_rotation_fail_over};
use crate::error::Error;
use crate::model::{CausalToken, Changes, Rotated, Session, SessionId};
use crate::routing::RouteTarget;

/// A request that rotates a session's ID. Created by [`Client::rotate`].
#[must_use = "a request does nothing until it is awaited"]
pub struct RotateCall<'c> {
    client: &'c Client,
    request: RotateRequest,
    timeout_ms: Option<u32>,
}

write_settings!(RotateCall);
send_by_await!(RotateCall, Rotated);

impl<'c> RotateCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, id: &SessionId) -> Self {
        let request = RotateRequest {
            namespace: namespace.to_owned(),
            session_id: id.reveal().to_owned(),
            ..RotateRequest::default()
        };
        Self { client, request, timeout_ms: None }
    }

    /// Sets changes to apply atomically with the session ID rotation. If they include [`Changes::auth`], the
    /// rotation logs the user in, or raises the assurance level of an existing login (step-up).
    pub fn changes(mut self, changes: Changes) -> Self {
        self.request.changes = Some(changes.into_wire());
        self
    }

    /// Sets the grace period: how long the old ID remains valid, in milliseconds. The default is 30,000 and
    /// the maximum is 600,000. With 0, the old ID becomes invalid immediately. A login or step-up
    /// authentication never has a grace period.
    pub fn grace_ms(mut self, grace_ms: u32) -> Self {
        self.request.grace_ms = Some(grace_ms);
        self
    }

    /// Makes the rotation extend the session's idle timeout.
    pub fn touch(mut self) -> Self {
        self.request.touch = true;
        self
    }

    /// Makes the response include the updated session, in [`Rotated::session`].
    pub fn return_session(mut self) -> Self {
        self.request.return_session = true;
        self
    }

    async fn send(mut self) -> Result<Rotated, Error> {
        if !may_rotation_fail_over(&self.request) {
            self.client.add_pinned_idempotency_key(self.options());
        }
        let settings = self.prepare();
        let _cache_guard =
            self.client.invalidate_cache_during_write(&self.request.namespace, &self.request.session_id);
        let target = RouteTarget::for_session(&self.request.namespace, &self.request.session_id);
        match self.client.send_request(target, Call::Rotate(self.request), settings).await? {
            Reply::Rotate(response) => Ok(Rotated {
                id: response.session_id.into(),
                session: response.session.map(Session::from_wire),
                token: CausalToken::from_bytes(response.causal_token),
                replica_id: response.replica_id,
            }),
            _ => unexpected_response_error("Rotate"),
        }
    }
}
