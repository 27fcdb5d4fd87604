//! The client method that explains a session's state from its write history.

use sojourn_proto::feed::v1::explain_service_client::ExplainServiceClient;
use sojourn_proto::feed::v1::{ExplainRequest, ExplainResponse};

use crate::client::Client;
use crate::error::Error;
use crate::model::SessionId;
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
        let request = ExplainRequest { namespace: namespace.to_owned(), session_id: id.reveal().to_owned() };
        let bytes_max = self.inner.config.message_bytes_max;
        let rpc = |channel: Channel, request| async move {
            ExplainServiceClient::new(channel).max_decoding_message_size(bytes_max).explain(request).await
        };
        self.send_unary_read(RouteTarget::for_session(namespace, id.reveal()), request, rpc).await
    }
}
