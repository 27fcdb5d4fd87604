//! The gRPC routes during startup, when a node serves other nodes but rejects clients as not ready.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::service::Routes;

use super::rejection::reject_request;
use crate::env::Spawn;
use crate::status::{Failure, Reason};

/// Returns the gRPC routes to serve while this node is still joining its cluster. Requests that match
/// `node_routes` are handled normally, and all others fail with `NOT_READY`.
#[must_use]
pub fn startup_routes(node_routes: Routes, spawn: Arc<dyn Spawn>) -> Routes {
    let reject_as_not_ready = tower::service_fn(move |request: Request<_>| {
        let failure = Failure::new(Reason::NotReady, "this node is starting");
        ready(Ok::<_, Infallible>(reject_request(Body::new(request.into_body()), failure, &*spawn)))
    });
    Routes::from(node_routes.into_axum_router().fallback_service(reject_as_not_ready))
}
