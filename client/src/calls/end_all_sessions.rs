//! The request builder for a global logout.

use std::future::IntoFuture;

use sojourn_proto::directory::v1::EndAllSessionsRequest;

use super::builder_macros::{send_by_await, write_settings};
use super::region_wait::receipt_settings;
use crate::cache::ReadCache;
use crate::client::Client;
use crate::directory::PrincipalAndPolicyRpcClient;
use crate::error::Error;
use crate::model::{LoggedOut, LogoutReport, Receipt, SessionId};

/// A request that logs a principal out globally. Created by [`Client::end_all_sessions`].
#[must_use = "a request does nothing until it is awaited"]
pub struct EndAllSessionsCall<'c> {
    client: &'c Client,
    request: EndAllSessionsRequest,
    timeout_ms: Option<u32>,
}

write_settings!(EndAllSessionsCall);
receipt_settings!(EndAllSessionsCall);
send_by_await!(EndAllSessionsCall, LoggedOut);

impl<'c> EndAllSessionsCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, principal: &str) -> Self {
        let request = EndAllSessionsRequest {
            namespace: namespace.to_owned(),
            principal: principal.to_owned(),
            ..EndAllSessionsRequest::default()
        };
        Self { client, request, timeout_ms: None }
    }

    /// Exempts the session `id` from the logout. It must be a live session of the same principal.
    pub fn keep(mut self, id: &SessionId) -> Self {
        self.request.keep_session_id = id.reveal().to_owned();
        self
    }

    /// Also checks whether the namespace is unknown or has sessions without a user, for [`Self::report`]. The node
    /// scans records for about 50 ms, so use this only in interactive tools.
    pub fn inspect_namespace(mut self) -> Self {
        self.request.inspect_namespace = true;
        self
    }

    async fn send(self) -> Result<LoggedOut, Error> {
        Ok(self.report().await?.logout)
    }

    /// Sends the request, like awaiting it, and also reports how many sessions have ended.
    ///
    /// # Errors
    /// As for [`Client::end_all_sessions`].
    pub async fn report(mut self) -> Result<LogoutReport, Error> {
        let settings = self.prepare().with_wait_for_revocation_in_regions(self.request.wait.is_some());
        let _cache_guard = self.client.read_cache_if_enabled().map(ReadCache::clear_before_and_after_logout);
        let rpc = |mut node: PrincipalAndPolicyRpcClient, request| async move {
            node.end_all_sessions(request).await
        };
        let response = self.client.send_principal_or_policy_request(self.request, settings, rpc).await?;
        Ok(LogoutReport {
            logout: LoggedOut {
                replica_id: response.replica_id,
                receipt: Receipt::from_wire(response.receipt),
            },
            sessions_ended: response.sessions_ended,
            namespace_unknown: response.namespace_unknown,
            sessions_without_user: response.sessions_without_user,
        })
    }
}
