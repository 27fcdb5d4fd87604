//! The client method that explains a session's state from its write history.

use sojourn_proto::feed::v1::explain_service_client::ExplainServiceClient;
use sojourn_proto::feed::v1::{ExplainRequest, ExplainResponse};

use crate::client::Client;
use crate::error::Error;
use crate::model::SessionId;
use crate::retry::{AttemptError, try_each_node};
use crate::routing::RouteTarget;
use crate::transport::Channel;

impl Client {
    /// Explains how a session reached its current state. The response lists the session's known writes, which
    /// of them won and why, and the state of each replica. It includes names and sizes, but never attribute
    /// values. The client tries nodes in turn until one responds.
    ///
    /// # Errors
    /// Fails if the session is unknown, or if no node responds within `request_timeout_ms`.
    pub async fn explain(&self, namespace: &str, id: &SessionId) -> Result<ExplainResponse, Error> {
        let nodes = self.inner.clients_for_explain_service(RouteTarget::for_session(namespace, id.reveal()));
        let explain = |mut node: ExplainServiceClient<Channel>| async move {
            let request =
                ExplainRequest { namespace: namespace.to_owned(), session_id: id.reveal().to_owned() };
            self.await_with_request_timeout(node.explain(request))
                .await
                .map_err(AttemptError::classify_idempotent_request_error)
        };
        try_each_node(nodes, None, explain).await
    }
}
