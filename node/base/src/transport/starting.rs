//! The gRPC routes during startup, when a node serves other nodes but rejects clients as not ready.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::service::Routes;

use super::refusal::refuse;
use crate::env::Spawn;
use crate::status::{Failure, Reason};

/// Returns the routes for a node that has not yet joined or rejoined its cluster. They serve `node_routes`,
/// and reject every other request as not ready.
#[must_use]
pub fn while_starting(nodes: Routes, spawn: Arc<dyn Spawn>) -> Routes {
    let not_yet = tower::service_fn(move |request: Request<_>| {
        let failure = Failure::new(Reason::NotReady, "this node is starting");
        ready(Ok::<_, Infallible>(refuse(Body::new(request.into_body()), failure, &*spawn)))
    });
    Routes::from(nodes.into_axum_router().fallback_service(not_yet))
}
