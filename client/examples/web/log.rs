//! Logs one line per request, without cookies, query strings or form data.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use sojourn_client::web::NotSaved;

pub(crate) async fn log_request(request: Request, next: Next) -> Response {
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let response = next.run(request).await;
    let status = response.status().as_u16();
    match response.extensions().get::<NotSaved>() {
        Some(problem) => tracing::warn!(%method, path, status, ?problem, "session changes were not saved"),
        None => tracing::info!(%method, path, status, "request completed"),
    }
    response
}
