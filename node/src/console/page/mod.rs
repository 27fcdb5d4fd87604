//! Serves the console's static files. They are embedded in the binary, so there is nothing to build or
//! download.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Response};

const INDEX_HTML: &str = include_str!("index.html");

const HTML_CONTENT_TYPE: &str = "text/html; charset=utf-8";
const CSS_CONTENT_TYPE: &str = "text/css; charset=utf-8";
const JS_CONTENT_TYPE: &str = "text/javascript; charset=utf-8";

/// The name, content type and content of each static file.
const STATIC_FILES: [(&str, &str, &str); 17] = [
    ("style.css", CSS_CONTENT_TYPE, include_str!("style.css")),
    ("main.js", JS_CONTENT_TYPE, include_str!("main.js")),
    ("dom.js", JS_CONTENT_TYPE, include_str!("dom.js")),
    ("units.js", JS_CONTENT_TYPE, include_str!("units.js")),
    ("topology.js", JS_CONTENT_TYPE, include_str!("topology.js")),
    ("map.js", JS_CONTENT_TYPE, include_str!("map.js")),
    ("rates.js", JS_CONTENT_TYPE, include_str!("rates.js")),
    ("nodes.js", JS_CONTENT_TYPE, include_str!("nodes.js")),
    ("operator.js", JS_CONTENT_TYPE, include_str!("operator.js")),
    ("explain.js", JS_CONTENT_TYPE, include_str!("explain.js")),
    ("users.js", JS_CONTENT_TYPE, include_str!("users.js")),
    ("names.js", JS_CONTENT_TYPE, include_str!("names.js")),
    ("session-state.js", JS_CONTENT_TYPE, include_str!("session-state.js")),
    ("logouts.js", JS_CONTENT_TYPE, include_str!("logouts.js")),
    ("erasures.js", JS_CONTENT_TYPE, include_str!("erasures.js")),
    ("receipts.js", JS_CONTENT_TYPE, include_str!("receipts.js")),
    ("api-keys.js", JS_CONTENT_TYPE, include_str!("api-keys.js")),
];

/// The console's Content Security Policy. The page may load resources from this node only, may connect only
/// to this node, and cannot be framed. Even if untrusted text is injected into the page, it cannot run as a
/// script or send data elsewhere.
const CSP_HEADER_VALUE: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

pub(super) async fn serve_index() -> Response {
    static_response(HTML_CONTENT_TYPE, INDEX_HTML)
}

pub(super) async fn serve_static_file(Path(name): Path<String>) -> Response {
    let found = STATIC_FILES.into_iter().find(|(known, ..)| *known == name);
    found.map_or(StatusCode::NOT_FOUND.into_response(), |(_, content_type, content)| {
        static_response(content_type, content)
    })
}

fn static_response(content_type: &'static str, content: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, CSP_HEADER_VALUE),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        // Make browsers revalidate, because a new release serves different content under the same names.
        (CACHE_CONTROL, "no-cache"),
    ];
    (headers, content).into_response()
}
