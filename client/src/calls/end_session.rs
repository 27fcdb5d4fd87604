//! The request builder for revoking a session that was picked from a principal's session list.

use std::future::IntoFuture;

use bytes::Bytes;
use sojourn_proto::directory::v1::EndSessionRequest;

use super::builder_macros::{send_by_await, write_settings};
use super::region_wait::receipt_settings;
use crate::cache::ReadCache;
use crate::client::Client;
use crate::directory::PrincipalAndPolicyRpcClient;
use crate::error::Error;
use crate::model::Receipt;

/// A request that revokes one of a principal's sessions. Created by [`Client::end_session`].
#[must_use = "a request does nothing until it is awaited"]
pub struct EndSessionCall<'c> {
    client: &'c Client,
    request: EndSessionRequest,
    timeout_ms: Option<u32>,
}

write_settings!(EndSessionCall);
receipt_settings!(EndSessionCall);
send_by_await!(EndSessionCall, Receipt);

impl<'c> EndSessionCall<'c> {
    pub(crate) fn new(
        client: &'c Client,
        namespace: &str,
        principal: &str,
        session_ref: &[u8],
        reason: &str,
    ) -> Self {
        let request = EndSessionRequest {
            namespace: namespace.to_owned(),
            principal: principal.to_owned(),
            session_ref: Bytes::copy_from_slice(session_ref),
            reason: reason.to_owned(),
            ..EndSessionRequest::default()
        };
        Self { client, request, timeout_ms: None }
    }

    async fn send(mut self) -> Result<Receipt, Error> {
        let settings = self.prepare().with_wait_for_revocation_in_regions(self.request.wait.is_some());
        let _cache_guard = self.client.read_cache_if_enabled().map(ReadCache::clear_before_and_after_logout);
        let rpc =
            |mut node: PrincipalAndPolicyRpcClient, request| async move { node.end_session(request).await };
        Ok(Receipt::from_wire(
            self.client.send_principal_or_policy_request(self.request, settings, rpc).await?.receipt,
        ))
    }
}
