//! What a node answers while it starts: other nodes are heard, clients are told to go elsewhere.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::service::Routes;

use super::refusal::refuse;
use crate::env::Spawn;
use crate::status::{Failure, Reason};

/// The services of a node that does not belong to its cluster yet, or not again: those for `nodes`, and a refusal of
/// every other call.
#[must_use]
pub fn while_starting(nodes: Routes, spawn: Arc<dyn Spawn>) -> Routes {
    let not_yet = tower::service_fn(move |request: Request<_>| {
        let failure = Failure::new(Reason::NotReady, "this node is starting");
        ready(Ok::<_, Infallible>(refuse(Body::new(request.into_body()), failure, &*spawn)))
    });
    Routes::from(nodes.into_axum_router().fallback_service(not_yet))
}
