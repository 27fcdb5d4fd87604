//! Limits the `Max-Age` of a `tower-sessions` cookie to the session's actual lifetime.

use std::sync::OnceLock;
use std::task::{Context, Poll};

use http::Request;
use tokio::task::futures::TaskLocalFuture;
use tower::{Layer, Service};
use tower_sessions::cookie::time::{Duration, OffsetDateTime};
use tower_sessions::{Expiry, Session};

tokio::task_local! {
    /// The session of the request that the current task is handling.
    static SESSION: OnceLock<Session>;
}

/// Limits the session cookie's `Max-Age` to the session's actual lifetime.
///
/// `tower-sessions` derives `Max-Age` from the expiry that the application requests
/// ([`SessionManagerLayer::with_expiry`](tower_sessions::SessionManagerLayer::with_expiry),
/// [`Session::set_expiry`]). If the namespace's policy or the session's absolute deadline allows less, the
/// cookie outlives the session. That is harmless but misleading. Wrap the session layer in `CookieAge` to
/// correct it:
///
/// ```no_run
/// # use sojourn_client::{Client, CookieAge, SojournStore};
/// # use tower_sessions::{Expiry, SessionManagerLayer, cookie::time::Duration};
/// # fn serve(client: Client, app: axum::Router) -> axum::Router {
/// let sessions = SessionManagerLayer::new(SojournStore::new(client, "shop"))
///     .with_expiry(Expiry::OnInactivity(Duration::days(30)));
/// app.layer(CookieAge::new(sessions))
/// # }
/// ```
///
/// A cookie without `Max-Age`, which is the default, is left unchanged. It lasts until the browser closes.
#[derive(Clone, Debug)]
pub struct CookieAge<L> {
    wrapped_session_layer: L,
}

impl<L> CookieAge<L> {
    /// Wraps a [`SessionManagerLayer`](tower_sessions::SessionManagerLayer) that uses a
    /// [`SojournStore`](crate::SojournStore).
    #[must_use]
    pub fn new(wrapped_session_layer: L) -> Self {
        Self { wrapped_session_layer }
    }
}

impl<S, L: Layer<Inside<S>>> Layer<S> for CookieAge<L> {
    type Service = Outside<L::Service>;

    fn layer(&self, inner: S) -> Self::Service {
        Outside(self.wrapped_session_layer.layer(Inside(inner)))
    }
}

/// The outer service that [`CookieAge`] wraps around the `tower-sessions` middleware. It creates a task-local
/// variable for each request, through which the session store can later shorten the cookie's lifetime.
#[derive(Clone, Debug)]
pub struct Outside<S>(S);

impl<B, S: Service<Request<B>>> Service<Request<B>> for Outside<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = TaskLocalFuture<OnceLock<Session>, S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        SESSION.scope(OnceLock::new(), self.0.call(request))
    }
}

/// The inner service that [`CookieAge`] inserts between the session middleware and the application. It makes
/// the request's session available to the store through a task-local variable, so that the store can shorten
/// the cookie's lifetime.
#[derive(Clone, Debug)]
pub struct Inside<S>(S);

impl<B, S: Service<Request<B>>> Service<Request<B>> for Inside<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        if let Some(session) = request.extensions().get::<Session>() {
            // This fails outside the task-local scope, where nothing would read the session anyway.
            let _ = SESSION.try_with(|slot| slot.set(session.clone()));
        }
        self.0.call(request)
    }
}

/// Limits the current request's `tower-sessions` expiry to `expires_after_ms`, the lifetime that the node
/// granted. This keeps the cookie, which is built from that expiry, from outliving the session. Does nothing
/// unless the application uses the `CookieAge` layer.
pub(super) fn cap_session_expiry(expires_after_ms: u64) {
    let granted = Duration::milliseconds(i64::try_from(expires_after_ms).unwrap_or(i64::MAX));
    let shorten = |session: &Session| {
        let requested = match session.expiry() {
            Some(Expiry::OnInactivity(requested)) => requested,
            Some(Expiry::AtDateTime(end)) => end - OffsetDateTime::now_utc(),
            Some(Expiry::OnSessionEnd) | None => return,
        };
        if requested > granted + Duration::SECOND {
            session.set_expiry(Some(Expiry::OnInactivity(granted)));
        }
    };
    let _ = SESSION.try_with(|slot| slot.get().map(shorten));
}
