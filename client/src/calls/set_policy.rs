//! The request builder for replacing a namespace's policy.

use std::future::IntoFuture;

use sojourn_proto::directory::v1::{Policy, SetPolicyRequest};

use super::builder_macros::{send_by_await, write_settings};
use crate::client::Client;
use crate::directory::PrincipalAndPolicyRpcClient;
use crate::error::Error;

/// A request that replaces a namespace's policy (its timeouts, limits and default consistency levels).
/// Created by [`Client::set_policy`].
///
/// The policy's consistency levels apply only to later session requests. To choose the consistency level of
/// the policy update itself, set it on this request.
#[must_use = "a request does nothing until it is awaited"]
pub struct SetPolicyCall<'c> {
    client: &'c Client,
    request: SetPolicyRequest,
    timeout_ms: Option<u32>,
}

write_settings!(SetPolicyCall);
send_by_await!(SetPolicyCall, Policy);

impl<'c> SetPolicyCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, preset: &str, policy: Policy) -> Self {
        let request = SetPolicyRequest {
            namespace: namespace.to_owned(),
            preset: preset.to_owned(),
            policy: Some(policy),
            ..SetPolicyRequest::default()
        };
        Self { client, request, timeout_ms: None }
    }

    async fn send(mut self) -> Result<Policy, Error> {
        let settings = self.prepare();
        let rpc =
            |mut node: PrincipalAndPolicyRpcClient, request| async move { node.set_policy(request).await };
        Ok(self
            .client
            .send_principal_or_policy_request(self.request, settings, rpc)
            .await?
            .policy
            .unwrap_or_default())
    }
}
