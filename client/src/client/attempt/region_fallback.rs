//! Falls back to another region when a node cannot look up a session because of a network partition.

use std::sync::Arc;

use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::RoutedRequest;
use crate::client::node::NodeConnectionPool;
use crate::error::Error;
use crate::retry::AttemptError;

impl RoutedRequest<'_> {
    /// Resends the request to another region, after a node failed to find the session because it could not
    /// reach that region. `error` is that node's response, and lists the regions that it could not reach.
    ///
    /// Returns `error` itself if those regions have no healthy node, or if the new attempt fails with a
    /// retryable error. Only one such attempt is made, so every error from this method is non-retryable.
    pub(super) async fn retry_in_unchecked_region(&self, error: Error) -> Result<Reply, AttemptError> {
        let Some(node) = self.find_node_in_unchecked_region(&error) else {
            return Err(AttemptError::NonRetryable(error));
        };
        self.client.attempt_at_node(&node, None, &self.request, self.settings).await.map_err(
            |attempt_error| match attempt_error {
                AttemptError::NonRetryable(remote_error) | AttemptError::OutcomeUnknown(remote_error, _) => {
                    AttemptError::NonRetryable(remote_error)
                }
                AttemptError::Retryable(_) | AttemptError::Shed(_) => AttemptError::NonRetryable(error),
            },
        )
    }

    fn find_node_in_unchecked_region(&self, error: &Error) -> Option<Arc<NodeConnectionPool>> {
        let Error::NotYet(details) = error else { return None };
        let unreached_regions: Vec<&str> = details.metadata.get("unasked_regions")?.split(',').collect();
        let routes = &self.routes;
        let inner = self.client;
        let order = routes.table.nodes_by_preference(self.route_target, inner.next_round_robin_offset());
        let is_candidate = |node: &&Arc<NodeConnectionPool>| {
            unreached_regions.contains(&&*node.identity.region)
                && node.health.is_out_of_cooldown(|| inner.uptime())
        };
        order.filter_map(|index| routes.node_pools.get(index)).find(is_candidate).cloned()
    }
}
