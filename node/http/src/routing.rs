//! Lets clients find a session's replicas, and check that an address leads to the node that they expect.

use http::{HeaderMap, HeaderName, StatusCode};
use serde_json::json;
use sojourn_base::status::{Failure, Reason};

use crate::connection_state::ConnectionState;
use crate::response::{self, JSON, Response};
use crate::router::presented_api_key;
use crate::server::HttpServer;

/// The response header with the epoch of the node's routes.
const ROUTES_EPOCH: HeaderName = HeaderName::from_static("sojourn-routes");
/// The request header with the ID of the node that the client means to reach.
const EXPECTED_NODE: HeaderName = HeaderName::from_static("sojourn-node");

impl HttpServer {
    /// Serves `GET /routes`. It needs no grant, because every client of the port may route.
    pub(crate) fn handle_routes(&self, connection: &ConnectionState, headers: &HeaderMap) -> Response {
        let client = self.authenticate(connection, presented_api_key(headers));
        match client.and_then(|client| client.caller.check_rate_limit()) {
            Ok(()) => response::ok(JSON, json!(self.request_service.client_routes()).to_string().into()),
            Err(failure) => response::connect_error(failure),
        }
    }

    /// Serves `GET /routes/node`. A client asks before it entrusts its API key to an address, so it needs none.
    pub(crate) fn handle_node_check(&self) -> Response {
        match self.node_id().filter(|_| self.request_service.is_ready_for_routed_requests()) {
            Some(id) => response::ok(JSON, json!({ "id": id }).to_string().into()),
            None => response::connect_error(Failure::new(Reason::NotReady, "this node is not ready")),
        }
    }

    /// Returns the response to a request that is meant for another node, whose address this one has taken over.
    pub(crate) fn reject_if_misdirected(&self, headers: &HeaderMap) -> Option<Response> {
        let expected = headers.get(EXPECTED_NODE)?;
        self.node_id().is_none_or(|id| expected != id).then(|| {
            response::unsupported(StatusCode::MISDIRECTED_REQUEST, "Sojourn-Node names another node")
        })
    }

    pub(crate) fn announce_routes(&self, response: &mut Response) {
        if let Some(epoch) = self.request_service.client_routes_epoch() {
            response.headers_mut().insert(ROUTES_EPOCH, epoch.into());
        }
    }

    fn node_id(&self) -> Option<&str> {
        if let Some(id) = self.cached_node_id.get() {
            return Some(id);
        }
        let id = self.request_service.public_node_id()?;
        Some(self.cached_node_id.get_or_init(|| id))
    }
}
