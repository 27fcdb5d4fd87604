//! The request builder for revoking a session.

use std::future::IntoFuture;

use sojourn_proto::session::v1::RevokeRequest;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::builder_macros::{send_by_await, write_settings};
use super::region_wait::receipt_settings;
use super::unexpected_response_error;
use crate::client::Client;
use crate::error::Error;
use crate::model::{CausalToken, Receipt, Revoked, SessionId};
use crate::routing::RouteTarget;

/// A request that revokes a session. Created by [`Client::revoke`].
#[must_use = "a request does nothing until it is awaited"]
pub struct RevokeCall<'c> {
    client: &'c Client,
    request: RevokeRequest,
    timeout_ms: Option<u32>,
}

write_settings!(RevokeCall);
receipt_settings!(RevokeCall);
send_by_await!(RevokeCall, Revoked);

impl<'c> RevokeCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, id: &SessionId, reason: &str) -> Self {
        let request = RevokeRequest {
            namespace: namespace.to_owned(),
            session_id: id.reveal().to_owned(),
            reason: reason.to_owned(),
            ..RevokeRequest::default()
        };
        Self { client, request, timeout_ms: None }
    }

    async fn send(mut self) -> Result<Revoked, Error> {
        let settings = self.prepare().with_wait_for_revocation_in_regions(self.request.wait.is_some());
        let _cache_guard =
            self.client.invalidate_cache_during_write(&self.request.namespace, &self.request.session_id);
        let target = RouteTarget::for_session(&self.request.namespace, &self.request.session_id);
        match self.client.send_request(target, Call::Revoke(self.request), settings).await? {
            Reply::Revoke(response) => Ok(Revoked {
                revoked_at_ms: response.revoked_at_ms,
                reason: response.reason,
                token: CausalToken::from_bytes(response.causal_token),
                replica_id: response.replica_id,
                receipt: Receipt::from_wire(response.receipt),
            }),
            _ => unexpected_response_error("Revoke"),
        }
    }
}
