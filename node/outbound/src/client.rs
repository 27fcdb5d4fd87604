//! The HTTP client of the CLI and the forwarder. It uses HTTP/1.1, follows no redirects and repeats no requests.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use tokio::net::TcpStream;

use crate::proxy::Proxy;
use crate::route::Route;
use crate::rules::RouteError;
use crate::tunnel::{AGENT, ProxyError, root_cause};

/// The error of `reqwest`'s tunnels, which `hyper-util` does not export by name.
type TunnelError = <Tunnel<HttpConnector> as tower_service::Service<Uri>>::Error;

/// The time limits of connections. Callers limit their requests.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Covers DNS, TCP, the proxy's tunnel and TLS.
    pub connect: Duration,
    /// How long an unused connection is kept. With `None`, each request opens its own.
    pub idle: Option<Duration>,
}

/// Why a request has no complete response.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request was not sent.
    #[error("cannot connect{route}: {cause}")]
    Connect {
        /// The result of [`Route::describe_proxy`].
        route: String,
        /// The innermost error.
        cause: String,
    },
    /// The request did not get past the proxy.
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    /// The server may have received the request.
    #[error("the connection{route} failed: {cause}")]
    Interrupted {
        /// The result of [`Route::describe_proxy`].
        route: String,
        /// The innermost error.
        cause: String,
    },
}

/// A client for one server.
#[derive(Debug)]
pub struct Client {
    inner: reqwest::Client,
    route: Route,
    connect_timeout: Duration,
}

/// A response whose body has not been read.
#[derive(Debug)]
pub struct Response<'a> {
    /// The response's status.
    pub status: StatusCode,
    /// The response's headers.
    pub headers: HeaderMap,
    body: reqwest::Body,
    route: &'a Route,
}

impl Client {
    /// Creates a client, without connecting.
    ///
    /// # Errors
    /// Fails if `reqwest` does not support the route.
    pub fn new(route: Route, timeouts: Timeouts) -> Result<Self, RouteError> {
        let invalid = |error| RouteError(format!("cannot create an HTTP client: {}", root_cause(&error)));
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(rustls::ClientConfig::clone(&route.tls))
            .user_agent(AGENT)
            .redirect(reqwest::redirect::Policy::none())
            .retry(reqwest::retry::never())
            .connect_timeout(timeouts.connect)
            // `reqwest` would read the variables with its own rules, which skip invalid values.
            .no_proxy();
        builder = match timeouts.idle {
            Some(timeout) => builder.pool_idle_timeout(timeout),
            None => builder.pool_max_idle_per_host(0),
        };
        if let Some(proxy) = &route.proxy {
            // `reqwest` would take the address's brackets for a part of the certificate's name.
            if route.uses_tls && route.address.starts_with('[') {
                return Err(RouteError(format!(
                    "an https:// URL must be given with a host name, not an IPv6 address, to use the proxy {proxy}"
                )));
            }
            let mut setting = reqwest::Proxy::all(proxy.to_string()).map_err(invalid)?;
            if let Some(authorization) = &proxy.authorization {
                setting = setting.custom_http_auth(authorization.clone());
            }
            builder = builder.proxy(setting);
        }
        Ok(Self { inner: builder.build().map_err(invalid)?, route, connect_timeout: timeouts.connect })
    }

    /// Returns the route that all requests take.
    #[must_use]
    pub fn route(&self) -> &Route {
        &self.route
    }

    /// Sends a request, whose absolute URL must name the route's server, and waits for the response's head.
    ///
    /// # Errors
    /// Fails if there is no response, or if it is certainly the proxy's.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<'_>, RequestError> {
        let request = request.try_into().map_err(|error| self.connect_error(error))?;
        let response = match self.inner.execute(request).await {
            Ok(response) => response,
            Err(error) => return Err(self.explain(error).await),
        };
        let (head, body) = http::Response::from(response).into_parts();
        match &self.route.proxy {
            // Requests for http:// URLs use no tunnel. Any other status may come from the server.
            Some(proxy) if head.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                Err(ProxyError::rejected(proxy, head.status).into())
            }
            _ => Ok(Response { status: head.status, headers: head.headers, body, route: &self.route }),
        }
    }

    async fn explain(&self, error: reqwest::Error) -> RequestError {
        if !error.is_connect() {
            return interrupted(&self.route, &error.without_url());
        }
        let Some(proxy) = &self.route.proxy else { return self.connect_error(error) };
        if error.proxy_url().is_some() {
            return ProxyError::unreachable(proxy, &error).into();
        }
        let status = match find_tunnel_error(&error) {
            Some(TunnelError::ProxyAuthRequired) => Some(StatusCode::PROXY_AUTHENTICATION_REQUIRED),
            Some(TunnelError::TunnelUnsuccessful) => self.find_tunnel_status(proxy).await,
            _ => None,
        };
        status.map_or_else(|| self.connect_error(error), |status| ProxyError::rejected(proxy, status).into())
    }

    /// Repeats a rejected `CONNECT`, because `reqwest` discards its status. Nothing is sent to the server.
    async fn find_tunnel_status(&self, proxy: &Proxy) -> Option<StatusCode> {
        let attempt = async { self.route.open_tunnel(proxy, TcpStream::connect(&proxy.address).await).await };
        match tokio::time::timeout(self.connect_timeout, attempt).await {
            Ok(Err(ProxyError::Rejected { status, .. })) => Some(status),
            _ => None,
        }
    }

    fn connect_error(&self, error: reqwest::Error) -> RequestError {
        RequestError::Connect { route: self.route.describe_proxy(), cause: root_cause(&error.without_url()) }
    }
}

impl Response<'_> {
    /// Reads the whole body.
    ///
    /// # Errors
    /// Fails if the connection breaks, or the body has more than `bytes_max` bytes.
    pub async fn read_body(&mut self, bytes_max: usize) -> Result<Bytes, RequestError> {
        let body = Limited::new(std::mem::take(&mut self.body), bytes_max).collect().await;
        Ok(body.map_err(|error| interrupted(self.route, &*error))?.to_bytes())
    }
}

fn find_tunnel_error(error: &reqwest::Error) -> Option<&TunnelError> {
    std::iter::successors(error.source(), |cause| (*cause).source()).find_map(|cause| cause.downcast_ref())
}

fn interrupted(route: &Route, error: &dyn Error) -> RequestError {
    RequestError::Interrupted { route: route.describe_proxy(), cause: root_cause(error) }
}
