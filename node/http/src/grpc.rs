//! Passes gRPC requests that have a valid API key to the application services.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use http::{HeaderMap, Request};
use hyper::body::{Body as HttpBody, Frame};
use sojourn_base::status::Failure;
use sojourn_base::transport::StreamMemoryTracker;
use sojourn_grpc::internal::timeout_from_headers;
use sojourn_service::internal::admission::Lane;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;

use crate::connection_state::ConnectionState;
use crate::response::{Response, unsupported_request};
use crate::router::{Client, presented_api_key};
use crate::server::HttpServer;

const REFLECTION_PATHS: [&str; 2] = [
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

impl HttpServer {
    pub(crate) async fn handle_grpc(
        &self,
        connection: &ConnectionState,
        request: &mut Request<Body>,
    ) -> Response {
        self.try_handle_grpc(connection, request)
            .await
            .unwrap_or_else(|failure| failure.into_status().into_http())
    }

    async fn try_handle_grpc(
        &self,
        connection: &ConnectionState,
        request: &mut Request<Body>,
    ) -> Result<Response, Failure> {
        let client = self.authenticate(connection, presented_api_key(request.headers()))?;
        let path = request.uri().path();
        if REFLECTION_PATHS.contains(&path) {
            // Reflection needs no grant, because `/openapi.json` describes the same services to anyone.
            client.caller.check_rate_limit()?;
        } else if self.schema.method(path).is_some() {
            self.access_control.check_method_access(&client.identity(), path)?;
        } else {
            return Err(unsupported_request(
                "this port serves only the session, directory and token services",
            ));
        }
        self.wait_for_turn(path, request.headers()).await?;
        let is_pipeline = path.ends_with("/Pipeline");
        let mut request = std::mem::take(request);
        let revocation = self.watch_key(&client);
        // A pipeline that ends still applies its unread logouts, which may have been sent with a revoked key.
        if is_pipeline {
            request = request.map(|body| end_when_revoked(body, revocation.clone()));
        }
        let response = async { Ok(self.call_service(connection, &client, request).await) };
        let response = self.run_until_key_revoked(&client, response).await?;
        if response.body().is_end_stream() {
            return Ok(response);
        }
        Ok(response.map(|body| end_when_revoked(body, revocation)))
    }

    pub(crate) async fn wait_for_turn(&self, path: &str, grpc_headers: &HeaderMap) -> Result<(), Failure> {
        let Some(lane) = Lane::for_method(path) else { return Ok(()) };
        self.request_service.wait_for_turn(lane, timeout_from_headers(grpc_headers)).await
    }

    fn watch_key(&self, client: &Client) -> Revocation {
        let access_control = self.access_control.clone();
        let key = client.key.clone();
        async move { access_control.wait_until_api_key_revoked(&key).await.into_status() }.boxed().shared()
    }

    /// Calls a gRPC service as `client`.
    pub(crate) async fn call_service(
        &self,
        connection: &ConnectionState,
        client: &Client,
        mut request: Request<Body>,
    ) -> Response {
        let _meter = StreamMemoryTracker::attach_to_request(connection.memory().clone(), &mut request);
        request.extensions_mut().insert(client.identity());
        let Ok(response) = self.routes.clone().oneshot(request).await;
        response
    }
}

/// Completes when an API key is revoked or expires. A request shares it with its response, so that both end together.
type Revocation = Shared<BoxFuture<'static, Status>>;

fn end_when_revoked(body: Body, revocation: Revocation) -> Body {
    Body::new(RevocableBody(Some((body, revocation))))
}

/// A gRPC body that ends with an error as soon as the client's API key is revoked. A stream runs its
/// requests only while its response is polled, so dropping the body stops them too, except for the logouts that
/// it has already received.
struct RevocableBody(Option<(Body, Revocation)>);

impl HttpBody for RevocableBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some((body, revocation)) = &mut self.0 else { return Poll::Ready(None) };
        let status = if let Poll::Ready(status) = revocation.poll_unpin(cx) {
            status
        } else {
            let frame = Pin::new(body).poll_frame(cx);
            // If the request has just noticed the revocation, the service takes that for a normal end.
            let Some(status) = revocation.peek() else { return frame };
            status.clone()
        };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    #[tokio::test]
    async fn response_fails_although_the_request_notices_the_revocation_first() {
        let (revoke, revoked) = tokio::sync::oneshot::channel();
        let revocation = revoked.map(Result::unwrap).boxed().shared();
        let request = revocation.clone();
        let service = async move {
            revoke.send(Status::unauthenticated("expired")).unwrap();
            request.await;
            Ok::<Frame<Bytes>, Status>(Frame::trailers(HeaderMap::new()))
        };
        let mut response =
            end_when_revoked(Body::new(StreamBody::new(service.into_stream().boxed())), revocation);
        let trailers = response.frame().await.unwrap().unwrap().into_trailers().unwrap();
        assert_eq!(trailers["grpc-message"], "expired");
    }
}
