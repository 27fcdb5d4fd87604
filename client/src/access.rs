//! Client methods for the access service, which manages the cluster's API keys, grants and Redis rules.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_proto::access::v1 as pb;
use sojourn_proto::access::v1::access_service_client::AccessServiceClient;
use sojourn_proto::cluster::v1::GetLayoutRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::client::Client;
use crate::error::Error;
use crate::transport::Channel;

/// Makes the response of a node without this service retryable, because another node may be upgraded.
fn skip_older_node(status: Status) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }
    let details = ErrorDetails::with_error_info("UNSUPPORTED_REQUEST", "sojourn", []);
    Status::with_error_details(
        Code::Unavailable,
        "this release has no cluster-wide access rules; upgrade all nodes first",
        details,
    )
}

impl Client {
    /// Starts with a local node that has just responded. A change gives its node the whole timeout to wait for other
    /// regions, so a frozen node would leave no time for another attempt.
    async fn access_service_clients(&self) -> Vec<AccessServiceClient<Channel>> {
        let (mut channels, local_count) = self.inner.all_channels();
        let mut probes = FuturesUnordered::new();
        for (index, channel) in channels.iter().take(local_count).enumerate() {
            let mut node = ClusterServiceClient::new(channel.clone());
            probes.push(async move { node.get_layout(GetLayoutRequest {}).await.is_ok().then_some(index) });
        }
        let timeout = Duration::from_millis((self.inner.config.request_timeout_ms / 4).into());
        while let Ok(Some(responder)) = tokio::time::timeout(timeout, probes.next()).await {
            if let Some(index) = responder {
                channels.swap(0, index);
                break;
            }
        }
        channels.into_iter().map(AccessServiceClient::new).collect()
    }
}

/// Generates the methods. All are idempotent, so they can fail over to another node.
macro_rules! methods {
    ($($(#[$doc:meta])* $method:ident: $request:ident -> $response:ident;)*) => {
        impl Client {$(
            $(#[$doc])*
            ///
            /// # Errors
            /// Fails if the request is invalid or denied, or if no node responds within `request_timeout_ms`.
            pub async fn $method(&self, request: pb::$request) -> Result<pb::$response, Error> {
                let rpc = |mut node: AccessServiceClient<Channel>, request| async move {
                    node.$method(request).await.map_err(skip_older_node)
                };
                let settings = self.request_settings(None, true);
                let nodes = self.access_service_clients().await;
                self.send_unary_with_failover(nodes, request, settings, rpc).await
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
