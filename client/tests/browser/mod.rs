//! A minimal test browser that stores one host's session cookie and sends it with later requests.

mod app;

use std::future::Future;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, Response, StatusCode, header};
use tower::ServiceExt;

pub(crate) use app::{HandlerGate, build_app};

/// A user's browser. A clone is an independent browser that starts with the same cookie.
#[derive(Clone, Default)]
pub(crate) struct Browser {
    /// The stored cookie, as `name=value`.
    pub(crate) cookie: Option<String>,
}

/// An HTTP response from the application, with its body fully read.
#[derive(Debug)]
pub(crate) struct AppResponse {
    pub(crate) status: StatusCode,
    pub(crate) body: String,
    pub(crate) set_cookie: Option<String>,
    pub(crate) headers: axum::http::HeaderMap,
    pub(crate) extensions: axum::http::Extensions,
}

impl Browser {
    /// Sends a GET request to `app` and stores the cookie that the response sets.
    pub(crate) async fn visit(&mut self, app: &Router, path: &str) -> AppResponse {
        let response = self.send(app, path).await;
        self.apply_set_cookie(&response);
        response
    }

    /// Sends a GET request with the current cookie, without storing the cookie that the response sets.
    pub(crate) fn send(
        &self,
        app: &Router,
        path: &str,
    ) -> impl Future<Output = AppResponse> + Send + 'static {
        let mut request = Request::get(path);
        if let Some(cookie) = &self.cookie {
            request = request.header(header::COOKIE, cookie);
        }
        let response = app.clone().oneshot(request.body(Body::empty()).unwrap());
        async move { AppResponse::from_http_response(response.await.unwrap()).await }
    }

    /// Applies the response's `Set-Cookie` header, which replaces or deletes the stored cookie.
    pub(crate) fn apply_set_cookie(&mut self, response: &AppResponse) {
        let Some(set_cookie) = &response.set_cookie else { return };
        let pair = set_cookie.split(';').next().unwrap();
        self.cookie = (!set_cookie.contains("Max-Age=0")).then(|| pair.to_owned());
    }

    pub(crate) fn cookie_value(&self) -> &str {
        self.cookie.as_deref().unwrap().split_once('=').unwrap().1
    }

    /// Returns the session ID from the cookie, which must be neither signed nor encrypted.
    pub(crate) fn session_id(&self) -> sojourn_client::SessionId {
        self.cookie_value().split('.').next().unwrap().into()
    }
}

impl AppResponse {
    async fn from_http_response(response: Response<Body>) -> Self {
        let (parts, body) = response.into_parts();
        let set = parts.headers.get(header::SET_COOKIE);
        Self {
            status: parts.status,
            body: String::from_utf8(to_bytes(body, 1 << 20).await.unwrap().to_vec()).unwrap(),
            set_cookie: set.map(|value| value.to_str().unwrap().to_owned()),
            headers: parts.headers,
            extensions: parts.extensions,
        }
    }

    pub(crate) fn removes_cookie(&self) -> bool {
        self.set_cookie.as_ref().is_some_and(|set| set.contains("Max-Age=0"))
    }
}
