//! The request builder for revoking all sessions in a namespace.

use std::future::IntoFuture;

use sojourn_proto::directory::v1::EndNamespaceRequest;

use super::builder_macros::{send_by_await, write_settings};
use super::region_wait::receipt_settings;
use crate::cache::ReadCache;
use crate::client::Client;
use crate::directory::PrincipalAndPolicyRpcClient;
use crate::error::Error;
use crate::model::{LoggedOut, Receipt};

/// A request that revokes every session in a namespace. Created by [`Client::end_namespace`].
#[must_use = "a request does nothing until it is awaited"]
pub struct EndNamespaceCall<'c> {
    client: &'c Client,
    request: EndNamespaceRequest,
    timeout_ms: Option<u32>,
}

write_settings!(EndNamespaceCall);
receipt_settings!(EndNamespaceCall);
send_by_await!(EndNamespaceCall, LoggedOut);

impl<'c> EndNamespaceCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str) -> Self {
        let request =
            EndNamespaceRequest { namespace: namespace.to_owned(), ..EndNamespaceRequest::default() };
        Self { client, request, timeout_ms: None }
    }

    async fn send(mut self) -> Result<LoggedOut, Error> {
        let settings = self.prepare().with_wait_for_revocation_in_regions(self.request.wait.is_some());
        let _cache_guard = self.client.read_cache_if_enabled().map(ReadCache::clear_before_and_after_logout);
        let rpc =
            |mut node: PrincipalAndPolicyRpcClient, request| async move { node.end_namespace(request).await };
        let response = self.client.send_principal_or_policy_request(self.request, settings, rpc).await?;
        Ok(LoggedOut { replica_id: response.replica_id, receipt: Receipt::from_wire(response.receipt) })
    }
}
