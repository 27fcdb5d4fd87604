//! Client methods for the access service, which manages the cluster's API keys, grants, revoked certificates
//! and Redis rules.

use sojourn_proto::access::v1 as pb;
use sojourn_proto::access::v1::access_service_client::AccessServiceClient;

use crate::client::Client;
use crate::error::Error;
use crate::unary::skip_older_node;

/// Generates the methods. All are idempotent, so they can fail over to another node.
macro_rules! methods {
    ($($(#[$doc:meta])* $method:ident: $request:ident -> $response:ident;)*) => {
        impl Client {$(
            $(#[$doc])*
            ///
            /// # Errors
            /// Fails if the request is invalid or denied, or if no node responds within `request_timeout_ms`.
            pub async fn $method(&self, request: pb::$request) -> Result<pb::$response, Error> {
                let rpc = |channel, request| async move {
                    let response = AccessServiceClient::new(channel).$method(request).await;
                    response.map_err(|status| skip_older_node(status, "cluster-wide access rules"))
                };
                self.send_to_responsive_node(request, self.request_settings(None, true), rpc).await
            }
        )*}
    };
}

methods! {
    /// Registers an API key by its hash.
    create_api_key: CreateApiKeyRequest -> ChangeResponse;
    /// Revokes an API key permanently, also if it is in a keys file.
    revoke_api_key: RevokeApiKeyRequest -> ChangeResponse;
    /// Lists the cluster's API keys, and those in the responding node's file.
    list_api_keys: ListApiKeysRequest -> ListApiKeysResponse;
    /// Lists the revoked certificates, and those of the nodes, as the responding node knows them.
    list_certificates: ListCertificatesRequest -> ListCertificatesResponse;
    /// Replaces all of a client's grants.
    set_grants: SetGrantsRequest -> ChangeResponse;
    /// Lists the grants that are in effect on the responding node.
    list_grants: ListGrantsRequest -> ListGrantsResponse;
    /// Replaces or removes the rule for a Redis key prefix.
    set_redis_rule: SetRedisRuleRequest -> ChangeResponse;
    /// Lists the cluster's rules for Redis key prefixes.
    list_redis_rules: ListRedisRulesRequest -> ListRedisRulesResponse;
    /// Returns the cluster's access rules, for a backup.
    export_access_rules: ExportAccessRulesRequest -> AccessRulesSnapshot;
    /// Merges exported access rules into the cluster.
    import_access_rules: AccessRulesSnapshot -> ImportAccessRulesResponse;
}

impl Client {
    /// Revokes certificates of a node or a client permanently. The request does not go to that node, unless it is the only one.
    ///
    /// # Errors
    /// Fails if the request is invalid or denied, or if no node responds within `request_timeout_ms`.
    pub async fn revoke_certificate(
        &self,
        request: pb::RevokeCertificateRequest,
    ) -> Result<pb::ChangeResponse, Error> {
        let rpc = |channel, request| async move {
            let response = AccessServiceClient::new(channel).revoke_certificate(request).await;
            response.map_err(|status| skip_older_node(status, "certificate revocation"))
        };
        // A stolen node could confirm the revocation without applying it.
        let distrusted = request.node.clone();
        self.send_to_responsive_node_except(
            Some(&distrusted),
            request,
            self.request_settings(None, true),
            rpc,
        )
        .await
    }

    /// Like [`Self::list_certificates`], for the node at `address` (`host:port`). The request is not retried.
    ///
    /// # Errors
    /// Fails if the request is denied, or if the node does not respond within `request_timeout_ms`.
    pub async fn list_certificates_at(&self, address: &str) -> Result<pb::ListCertificatesResponse, Error> {
        let mut node = AccessServiceClient::new(self.inner.channel_for_address(address));
        self.await_with_request_timeout(node.list_certificates(pb::ListCertificatesRequest {})).await
    }
}
