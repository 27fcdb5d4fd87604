//! The request builder for replacing a namespace's policy.

use std::future::IntoFuture;

use sojourn_proto::directory::v1::{Policy, SetPolicyRequest, TokenClaims};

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

    /// Also replaces the list of session attributes that become claims of access tokens. Without this, the
    /// list is kept.
    pub fn token_claims(mut self, attributes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let attributes = attributes.into_iter().map(Into::into).collect();
        self.request.token_claims = Some(TokenClaims { attributes });
        self
    }

    async fn send(mut self) -> Result<Policy, Error> {
        let settings = self.prepare();
        let rpc =
            |mut node: PrincipalAndPolicyRpcClient, request| async move { node.set_policy(request).await };
        let has_claims = self.request.token_claims.as_ref().is_some_and(|it| !it.attributes.is_empty());
        let response = self.client.send_principal_or_policy_request(self.request, settings, rpc).await?;
        if has_claims && response.token_claims.is_none() {
            return Err(Error::protocol_violation(
                "the node set the policy without its token claims; upgrade it",
            ));
        }
        Ok(response.policy.unwrap_or_default())
    }
}
