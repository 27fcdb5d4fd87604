//! The controller's HTTPS port. Each connection has one request, with a bearer token and a JSON body.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use serde_json::Value as Json;
use sojourn_files::pem;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::caller::Caller;
use super::{Controller, PodRequest};
use crate::kubernetes::api::ApiError;
use crate::kubernetes::https::HttpsError;
use crate::kubernetes::read_text_file;

/// A region has at most 100 pods, each with a sidecar and a hook.
const CONNECTIONS_MAX: usize = 256;
/// Applies to each of the handshake, the headers and the body. A response can take as long as a drain.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: usize = 16 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

type Rejection = (StatusCode, String);

pub(super) async fn serve(controller: Controller) -> Result<(), CliError> {
    let address = controller.args.listen;
    load_tls(&controller.args.tls)
        .map_err(|error| CliError::Other(format!("cannot load the certificate: {error}")))?;
    let listener = TcpListener::bind(address).await;
    let listener =
        listener.map_err(|error| CliError::from_io_error(format!("cannot listen on {address}"), error))?;
    controller.output.print_line(format!("listening on {address}"));
    let controller = Arc::new(controller);
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = slots.clone().acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let controller = controller.clone();
        host::spawn(async move {
            // The client reports a failure. Every readiness probe causes one.
            let _ = serve_connection(&controller, stream).await;
            drop(slot);
        });
    }
    Ok(())
}

/// Runs for each connection, so that a renewed certificate needs no restart.
fn load_tls(directory: &Path) -> Result<TlsAcceptor, HttpsError> {
    let chain = pem::parse_certificates(&read_text_file(&directory.join("tls.crt"))?)?;
    let key = pem::parse_private_key(&read_text_file(&directory.join("tls.key"))?)?;
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(config).into())
}

/// If the client disconnects, this drops its request. That is how a pod stops waiting for its drain.
async fn serve_connection(controller: &Controller, stream: TcpStream) -> Result<(), HttpsError> {
    let acceptor = load_tls(&controller.args.tls)?;
    let stream = timeout(READ_TIMEOUT, acceptor.accept(stream)).await??;
    let service = service_fn(|request| async move {
        let (status, body) = match respond(controller, request).await {
            Ok(result) => (StatusCode::OK, result.to_string()),
            Err(rejection) => rejection,
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        Ok::<_, Infallible>(response)
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(REQUEST_BYTES_MAX)
        .timer(TokioTimer::new())
        .header_read_timeout(READ_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    Ok(connection.await?)
}

async fn respond(controller: &Controller, request: Request<Incoming>) -> Result<Json, Rejection> {
    let (head, body) = request.into_parts();
    let token =
        head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let caller = authenticate(controller, token).await?;
    let request = read_body(body)
        .await
        .map_err(|error| (StatusCode::BAD_REQUEST, format!("invalid request: {error}")))?;
    controller.handle(&caller, request).await.map_err(|error| (StatusCode::CONFLICT, error.to_string()))
}

async fn authenticate<'a>(controller: &'a Controller, token: Option<&str>) -> Result<Caller<'a>, Rejection> {
    let denied = || (StatusCode::FORBIDDEN, "the token belongs to no pod of this installation".to_owned());
    match controller.api.describe_token(token.ok_or_else(denied)?).await {
        Ok(user) => Caller::identify(&user, &controller.api.namespace, &controller.args).ok_or_else(denied),
        Err(ApiError::Rejected { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. }) => {
            Err(denied())
        }
        Err(error) => Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
    }
}

async fn read_body(body: Incoming) -> Result<PodRequest, HttpsError> {
    let body = timeout(READ_TIMEOUT, Limited::new(body, REQUEST_BYTES_MAX).collect()).await??;
    Ok(serde_json::from_slice(&body.to_bytes())?)
}
