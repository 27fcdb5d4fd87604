//! Client methods for the directory service, which manages principals and namespace policies.

use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::directory::v1::{
    GetPolicyRequest, GetPolicyResponse, ListPoliciesRequest, ListPoliciesResponse, ListSessionsRequest,
    Policy, SessionSummary,
};
use tonic::{Response, Status};

use crate::calls::{EndAllSessionsCall, EndNamespaceCall, EndSessionCall, SetPolicyCall};
use crate::client::{Client, RequestSettings};
use crate::error::Error;
use crate::transport::Channel;

pub(crate) type PrincipalAndPolicyRpcClient = DirectoryServiceClient<Channel>;

impl Client {
    /// Lists the sessions of a principal (a user or machine), newest login first.
    ///
    /// # Errors
    /// Fails if `namespace` or `principal` is malformed, or if no node responds within `request_timeout_ms`.
    pub async fn list_sessions(
        &self,
        namespace: &str,
        principal: &str,
    ) -> Result<Vec<SessionSummary>, Error> {
        let request = ListSessionsRequest { namespace: namespace.into(), principal: principal.into() };
        let rpc =
            |mut node: PrincipalAndPolicyRpcClient, request| async move { node.list_sessions(request).await };
        Ok(self
            .send_principal_or_policy_request(request, self.settings_for_read(None, None), rpc)
            .await?
            .sessions)
    }

    /// Revokes one of a principal's sessions. `session_ref` identifies the session, and comes from
    /// [`Self::list_sessions`]. Returns a receipt that shows which regions have applied the revocation.
    ///
    /// Fails with [`Error::NotFound`] if the principal has no such session. Returns [`Error::Partial`] if the
    /// revocation was applied but too few replicas confirmed it.
    pub fn end_session(
        &self,
        namespace: &str,
        principal: &str,
        session_ref: &[u8],
        reason: &str,
    ) -> EndSessionCall<'_> {
        EndSessionCall::new(self, namespace, principal, session_ref, reason)
    }

    /// Revokes all sessions of a principal (a user or machine) in every region: a global logout. It is a
    /// single write, which also revokes concurrent logins and sessions that have not yet replicated to the
    /// node. If the client retries at another node, the logout may also revoke sessions created since the
    /// first attempt.
    ///
    /// Fails if the session passed to [`EndAllSessionsCall::keep`] is not a live session of this principal.
    /// Returns [`Error::Partial`] if the logout was applied but too few replicas confirmed it.
    pub fn end_all_sessions(&self, namespace: &str, principal: &str) -> EndAllSessionsCall<'_> {
        EndAllSessionsCall::new(self, namespace, principal)
    }

    /// Permanently revokes every session in a namespace. It is a single write that also covers sessions that
    /// have not yet replicated to the node. Sessions created after the response are unaffected.
    ///
    /// Returns [`Error::Partial`] if the logout was applied but too few replicas confirmed it.
    pub fn end_namespace(&self, namespace: &str) -> EndNamespaceCall<'_> {
        EndNamespaceCall::new(self, namespace)
    }

    /// Returns a namespace's policy: its timeouts, limits and default consistency levels. The policy's
    /// version is 0 if no policy was ever set.
    ///
    /// # Errors
    /// Fails like [`Self::list_sessions`].
    pub async fn policy(&self, namespace: &str) -> Result<Policy, Error> {
        Ok(self.fetch_policy(namespace).await?.policy.unwrap_or_default())
    }

    /// Returns the names of the session attributes that a namespace's policy adds to access tokens as claims.
    ///
    /// # Errors
    /// Fails like [`Self::list_sessions`].
    pub async fn token_claims(&self, namespace: &str) -> Result<Vec<String>, Error> {
        Ok(self.fetch_policy(namespace).await?.token_claims.unwrap_or_default().attributes)
    }

    async fn fetch_policy(&self, namespace: &str) -> Result<GetPolicyResponse, Error> {
        let request = GetPolicyRequest { namespace: namespace.into() };
        let rpc =
            |mut node: PrincipalAndPolicyRpcClient, request| async move { node.get_policy(request).await };
        self.send_principal_or_policy_request(request, self.settings_for_read(None, None), rpc).await
    }

    /// Replaces a namespace's policy, and returns the new policy. `preset` names a predefined set of timeouts
    /// (`aal1`, `aal2` or `aal3`), or is empty for no preset. Settings in `policy` override the preset.
    ///
    /// Fails if a setting exceeds the node's limits. Returns [`Error::Partial`] if the change was applied but
    /// too few replicas confirmed it.
    pub fn set_policy(&self, namespace: &str, preset: &str, policy: Policy) -> SetPolicyCall<'_> {
        SetPolicyCall::new(self, namespace, preset, policy)
    }

    /// Lists one page of the namespaces that have a policy. `policies_max` is the page size, and 0
    /// selects 100. Pass an empty `page_token` for the first page, and then each response's `next_page_token`
    /// until it is empty. A page can be empty even if more pages follow.
    ///
    /// # Errors
    /// Fails like [`Self::list_sessions`].
    pub async fn list_policies(
        &self,
        policies_max: u32,
        page_token: &[u8],
    ) -> Result<ListPoliciesResponse, Error> {
        let page_token = bytes::Bytes::copy_from_slice(page_token);
        let request = ListPoliciesRequest { policies_max, page_token };
        let rpc =
            |mut node: PrincipalAndPolicyRpcClient, request| async move { node.list_policies(request).await };
        self.send_principal_or_policy_request(request, self.settings_for_read(None, None), rpc).await
    }

    /// Sends a request to the directory service, which manages principals and policies. Tries each node in
    /// turn, until one succeeds or returns an error that is not retryable.
    pub(crate) async fn send_principal_or_policy_request<Payload: Clone + Send, T: Send, F>(
        &self,
        request: Payload,
        settings: RequestSettings,
        rpc: impl Fn(PrincipalAndPolicyRpcClient, tonic::Request<Payload>) -> F + Send,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let bytes_max = self.inner.config.message_bytes_max;
        let rpc = move |channel, request| {
            rpc(DirectoryServiceClient::new(channel).max_decoding_message_size(bytes_max), request)
        };
        self.send_to_responsive_node(request, settings, rpc).await
    }
}
