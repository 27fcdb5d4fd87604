//! Sends the HTTP requests of `object_store`, with limits on time and size.

use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http_body_util::{BodyExt, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector as TcpConnector;
use hyper_util::rt::TokioExecutor;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use rustls::ClientConfig;

use super::root_cause;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Covers a request and its whole response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const ERROR_CODE_BYTES_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Connector(pub(super) ClientConfig);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut tcp = TcpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        Ok(HttpClient::new(Transport {
            client: Client::builder(TokioExecutor::new()).build(HttpsConnector::from((tcp, self.0.clone()))),
            allows_http: options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|it| it == "true"),
        }))
    }
}

#[derive(Debug)]
struct Transport {
    client: Client<HttpsConnector<TcpConnector>, HttpRequestBody>,
    allows_http: bool,
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // The rest of the URL may contain a web identity token.
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let fail = |kind, cause: &str| HttpError::new_boxed(kind, format!("{server}: {cause}").into());
        if !self.allows_http && request.uri().scheme_str() != Some("https") {
            return Err(fail(
                HttpErrorKind::Unknown,
                "use HTTPS, or set AWS_ALLOW_HTTP=true for an S3 endpoint",
            ));
        }
        if !request.method().is_safe() {
            let length = request.body().content_length();
            request.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let exchange = async {
            // `object_store` retries this kind for all methods. That is safe, because a backup only writes its own keys.
            let retryable = |error: &dyn std::error::Error| fail(HttpErrorKind::Request, &root_cause(error));
            let (head, body) = self.client.request(request).await.map_err(|it| retryable(&it))?.into_parts();
            let body =
                Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(|it| retryable(&*it))?;
            let body = body.to_bytes();
            let body = if head.status.is_success() { body } else { error_code(&body).unwrap_or_default() };
            Ok(HttpResponse::from_parts(head, body.into()))
        };
        tokio::time::timeout(REQUEST_TIMEOUT, exchange)
            .await
            .map_err(|_| fail(HttpErrorKind::Timeout, "the request timed out"))?
    }
}

/// Extracts a code such as `NoSuchBucket`. The rest of an error response can echo the request, with its session token.
fn error_code(body: &[u8]) -> Option<Bytes> {
    let (_, rest) = std::str::from_utf8(body).ok()?.split_once("<Code>")?;
    Some(rest.bytes().take_while(u8::is_ascii_alphanumeric).take(ERROR_CODE_BYTES_MAX).collect())
}
