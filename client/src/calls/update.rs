//! The request builder for updating a session.

use std::future::IntoFuture;

use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{Expectation, UpdateRequest, UpdateResponse};

use super::builder_macros::{send_by_await, write_settings};
use super::unexpected_response_error;
use crate::client::Client;
use crate::error::Error;
use crate::model::{CausalToken, Changes, Session, SessionId, Updated, Value};
use crate::routing::RouteTarget;

/// A request that updates a session. Created by [`Client::update`].
#[must_use = "a request does nothing until it is awaited"]
pub struct UpdateCall<'c> {
    client: &'c Client,
    request: UpdateRequest,
    timeout_ms: Option<u32>,
}

write_settings!(UpdateCall);
send_by_await!(UpdateCall, Updated);

impl<'c> UpdateCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, id: &SessionId, changes: Changes) -> Self {
        let request = UpdateRequest {
            namespace: namespace.to_owned(),
            session_id: id.reveal().to_owned(),
            changes: Some(changes.into_wire()),
            ..UpdateRequest::default()
        };
        Self { client, request, timeout_ms: None }
    }

    /// Makes the update extend the session's idle timeout, which an update does not do by default.
    pub fn touch(mut self) -> Self {
        self.request.touch = true;
        self
    }

    /// Changes the session's idle timeout, in milliseconds, and restarts that timeout. The new timeout can be
    /// longer or shorter than before. It is clamped to the range that the namespace's policy allows, and
    /// [`Self::return_session`] shows the result. The absolute deadline never moves.
    ///
    /// A node that runs Sojourn's first release ignores the new value, and restarts the existing timeout.
    ///
    /// ```no_run
    /// # use sojourn_client::{Changes, Client, Error, SessionId};
    /// # async fn remember(client: Client, id: SessionId) -> Result<(), Error> {
    /// const MONTH_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
    /// let remembered = Changes::new().set("remember", "yes");
    /// client.update("shop", &id, remembered).idle_timeout_ms(MONTH_MS).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn idle_timeout_ms(mut self, timeout_ms: u64) -> Self {
        self.request.idle_timeout_ms = Some(timeout_ms);
        // Also set `touch`, for older nodes that ignore `idle_timeout_ms`.
        self.touch()
    }

    /// Makes the update a compare-and-set: it is applied only if the attribute `name` equals `value` at the
    /// replica that handles the request. The kind (text, JSON or bytes) must match too. Otherwise the request
    /// fails with [`Error::NotAsExpected`].
    ///
    /// If two callers race at the same replica, one of them fails. This is not a lock: another replica can
    /// accept a concurrent update, and then the last writer wins.
    pub fn expect_here(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.request
            .expected_here
            .push(Expectation { name: name.to_owned(), value: Some(value.into().into_wire()) });
        self
    }

    /// Applies the update only if the attribute `name` does not exist at the replica that handles the
    /// request. Otherwise behaves like [`Self::expect_here`].
    pub fn expect_absent_here(mut self, name: &str) -> Self {
        self.request.expected_here.push(Expectation { name: name.to_owned(), value: None });
        self
    }

    /// Makes the response include the updated session, in [`Updated::session`].
    pub fn return_session(mut self) -> Self {
        self.request.return_session = true;
        self
    }

    async fn send(self) -> Result<Updated, Error> {
        let response = self.send_and_return_raw_response().await?;
        Ok(Updated {
            session: response.session.map(Session::from_wire),
            token: CausalToken::from_bytes(response.causal_token),
            replica_id: response.replica_id,
        })
    }

    /// Sends the request and returns the node's protobuf response.
    pub(crate) async fn send_and_return_raw_response(mut self) -> Result<UpdateResponse, Error> {
        self.client.add_pinned_idempotency_key(self.options());
        let settings = self.prepare();
        let _cache_guard =
            self.client.invalidate_cache_during_write(&self.request.namespace, &self.request.session_id);
        let target = RouteTarget::for_session(&self.request.namespace, &self.request.session_id);
        match self.client.send_request(target, Call::Update(self.request), settings).await? {
            Reply::Update(response) => Ok(response),
            _ => unexpected_response_error("Update"),
        }
    }
}
