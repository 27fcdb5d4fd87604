//! Starts each request, and counts it against the right memory budget until its response has been written.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use http::{HeaderName, HeaderValue, Request};
use hyper::body::Body as _;
use sojourn_base::transport::{OpenRequest, discard_request_body, is_logout_method};
use tonic::body::Body;

use crate::connection_state::ConnectionState;
use crate::response::Response;
use crate::router::oidc_provider_name;
use crate::server::HttpServer;

/// Lets a client verify that a response belongs to its request, which HTTP/1.1 implies only by their order.
/// Proxies overwrite the more common `X-Request-Id`.
const REQUEST_ID: HeaderName = HeaderName::from_static("sojourn-request-id");
const REQUEST_ID_BYTES_MAX: usize = 64;

/// Starts a request. This is not an `async fn`, because the request must be counted before hyper reads more.
pub(crate) fn start_request(
    server: &Arc<HttpServer>,
    connection: &Arc<ConnectionState>,
    request: Request<Body>,
) -> BoxFuture<'static, Response> {
    let head_bytes = OpenRequest::head_bytes(&request);
    let logout_tasks = match request.uri().path() {
        path if is_logout_method(path) => Some(&server.client_logouts),
        path => oidc_provider_name(path).map(|_| &server.provider_logouts),
    };
    let mut handler = handle(server.clone(), connection.clone(), request).boxed();
    // Handlers check the API key before they first wait. After one poll, a valid key has therefore moved the
    // connection to the clients' budget, however many requests arrived with this one.
    if !connection.is_authenticated()
        && let Some(output) = handler.as_mut().now_or_never()
    {
        handler = ready(output).boxed();
    }
    let open_request = connection.open_request(head_bytes);
    let spawn = server.env.spawn.clone();
    let response = async move {
        let (response, unread_body) = handler.await;
        if !unread_body.is_end_stream() {
            discard_request_body(open_request.track_request_body(unread_body), &*spawn);
        }
        open_request.track_response(response).await
    };
    match logout_tasks {
        Some(tasks) => tasks.run(response.boxed(), Some(connection.memory())),
        None => response.boxed(),
    }
}

/// Returns the response, and what is left of the request's body.
async fn handle(
    server: Arc<HttpServer>,
    connection: Arc<ConnectionState>,
    mut request: Request<Body>,
) -> (Response, Body) {
    let request_id = request_id(&request);
    let mut response = server.route(&connection, &mut request).await;
    if let Some(id) = request_id {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    (response, request.into_body())
}

fn request_id(request: &Request<Body>) -> Option<HeaderValue> {
    let id = request.headers().get(REQUEST_ID).filter(|id| id.len() <= REQUEST_ID_BYTES_MAX)?;
    // A clone would keep the connection's read buffer alive.
    HeaderValue::from_bytes(id.as_bytes()).ok()
}
