//! Passes gRPC requests that have a valid API key to the application services.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, Request};
use hyper::body::{Body as HttpBody, Frame};
use sojourn_base::status::Failure;
use sojourn_base::transport::StreamMemoryTracker;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;

use crate::connection::ConnectionState;
use crate::response::Response;
use crate::router::{Client, presented_api_key, unsupported_request};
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
        let is_pipeline = path.ends_with("/Pipeline");
        let mut request = std::mem::take(request);
        // A pipeline that ends still applies its unread logouts, which may have been sent with a revoked key.
        if is_pipeline {
            request = request.map(|body| self.end_when_key_revoked(&client, body));
        }
        let response = async { Ok(self.call_service(connection, &client, request).await) };
        let response = self.run_until_key_revoked(&client, response).await?;
        if response.body().is_end_stream() {
            return Ok(response);
        }
        Ok(response.map(|body| self.end_when_key_revoked(&client, body)))
    }

    fn end_when_key_revoked(&self, client: &Client, body: Body) -> Body {
        let access_control = self.access_control.clone();
        let key = client.key.clone();
        let key_revoked = async move { access_control.wait_until_api_key_revoked(&key).await }.boxed();
        Body::new(RevocableBody(Some((body, key_revoked))))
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

/// A gRPC body that ends with an error as soon as the client's API key is revoked. A stream runs its
/// requests only while its response is polled, so dropping the body stops them too, except for the logouts that
/// it has already received.
struct RevocableBody(Option<(Body, BoxFuture<'static, Failure>)>);

impl HttpBody for RevocableBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some((body, key_revoked)) = &mut self.0 else { return Poll::Ready(None) };
        let Poll::Ready(failure) = key_revoked.poll_unpin(cx) else { return Pin::new(body).poll_frame(cx) };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(failure.into_status().add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }
}
