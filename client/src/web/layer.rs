//! The tower middleware that attaches a session to each request and saves it afterward.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::header::COOKIE;
use http::{Request, Response};
use tower::{Layer, Service};

use super::backend::SessionBackend;
use super::background::BackgroundWriteRunner;
use super::config::SessionConfig;
use super::cookie;
use super::interim::interim_cookie_config;
use super::request_session::RequestSession;
use super::response::finalize_response;
use super::session::WebSession;
use crate::client::Client;
use crate::config::ConfigError;

/// A tower layer that gives every request a [`WebSession`]. See the [module documentation](super) for an
/// example.
#[derive(Clone)]
pub struct SessionLayer {
    backend: SessionBackend,
}

impl SessionLayer {
    /// Creates the session middleware, which uses `client` to load and save sessions. Logs a warning if the
    /// cookie is not configured as `Secure`.
    ///
    /// # Errors
    /// Fails if a field of `config` is invalid.
    pub fn new(client: Client, config: SessionConfig) -> Result<Self, ConfigError> {
        config.validate()?;
        if !config.cookie.secure {
            tracing::warn!("the session cookie is not `Secure`, so browsers also send it over plain HTTP");
        }
        let interim_cookie = Arc::new(interim_cookie_config(&config.cookie));
        let config = Arc::new(config);
        let background_writes = BackgroundWriteRunner::new();
        Ok(Self { backend: SessionBackend { client, config, interim_cookie, background_writes } })
    }

    /// Waits for all session writes in flight. Call it during graceful shutdown. If a browser disconnects,
    /// its write continues in a background task that the HTTP server does not wait for. Once all requests
    /// have finished, this takes at most 30 seconds.
    ///
    /// ```no_run
    /// # use axum::Router;
    /// # use sojourn_client::web::SessionLayer;
    /// # async fn serve(app: Router, sessions: SessionLayer, listener: tokio::net::TcpListener) -> std::io::Result<()> {
    /// # let stopped = async {};
    /// let app = app.layer(sessions.clone());
    /// axum::serve(listener, app).with_graceful_shutdown(stopped).await?;
    /// sessions.finish_writes().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn finish_writes(&self) {
        self.backend.background_writes.wait_until_idle().await;
    }
}

impl<S> Layer<S> for SessionLayer {
    type Service = SessionService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        SessionService { inner, backend: self.backend.clone() }
    }
}

/// The middleware service that [`SessionLayer`] produces.
#[derive(Clone)]
pub struct SessionService<S> {
    inner: S,
    backend: SessionBackend,
}

impl<S, B, R> Service<Request<B>> for SessionService<S>
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send,
    B: Send + 'static,
    R: Default + Send,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        // Use the service that `poll_ready` was called on, because a fresh clone may not be ready.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        let cookies = cookie::read_session_cookies(&self.backend.config.cookie, request.headers());
        let interim_cookies = cookie::read_session_cookies(&self.backend.interim_cookie, request.headers());
        mark_cookies_sensitive(&mut request);
        let shared = Arc::new(RequestSession::new(self.backend.clone(), cookies, interim_cookies));
        request.extensions_mut().insert(WebSession(Arc::clone(&shared)));
        Box::pin(async move {
            let response = inner.call(request).await?;
            shared.finish_request(response.status().is_server_error()).await;
            let state = shared.state();
            Ok(finalize_response(&shared.backend, &state, response))
        })
    }
}

/// Marks the request's `Cookie` headers as sensitive, so that `Debug` output does not show them.
fn mark_cookies_sensitive<B>(request: &mut Request<B>) {
    if let http::header::Entry::Occupied(mut cookies) = request.headers_mut().entry(COOKIE) {
        cookies.iter_mut().for_each(|cookie| cookie.set_sensitive(true));
    }
}

impl fmt::Debug for SessionLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionLayer").field("config", &self.backend.config).finish_non_exhaustive()
    }
}

impl<S> fmt::Debug for SessionService<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionService").field("config", &self.backend.config).finish_non_exhaustive()
    }
}
