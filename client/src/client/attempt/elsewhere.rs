//! Falls back to another region when a node cannot look up a session because of a network partition.

use std::sync::Arc;

use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::Search;
use crate::client::node::Node;
use crate::error::Error;
use crate::next_node::Problem;

impl Search<'_> {
    /// Resends the request to a healthy node in a region that the responding node could not reach. Returns
    /// the original `error` if there is no such node, or if that attempt fails with a retryable error.
    ///
    /// This is one extra attempt after a final response, and not a failover. Any error that it returns is
    /// final.
    pub(super) async fn ask_elsewhere(&self, error: Error) -> Result<Reply, Problem> {
        let Some(node) = self.who_may_know(&error) else { return Err(Problem::Final(error)) };
        self.inner.ask(&node, None, &self.call, self.settings).await.map_err(|problem| match problem {
            Problem::Final(answer) | Problem::Unknown(answer, _) => Problem::Final(answer),
            Problem::NotDone(_) => Problem::Final(error),
        })
    }

    fn who_may_know(&self, error: &Error) -> Option<Arc<Node>> {
        let Error::NotYet(details) = error else { return None };
        let unasked: Vec<&str> = details.metadata.get("unasked_regions")?.split(',').collect();
        let (routes, inner) = (&self.routes, self.inner);
        let order = routes.table.order(self.place, inner.next_spread());
        let may_know = |node: &&Arc<Node>| {
            unasked.contains(&&*node.identity.region) && node.health.usable(|| inner.since_start())
        };
        order.filter_map(|index| routes.nodes.get(index)).find(may_know).cloned()
    }
}
