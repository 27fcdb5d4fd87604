//! Serves the console's static files. They are embedded in the binary, so there is nothing to build or
//! download.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Response};

const INDEX: &str = include_str!("index.html");

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The name, content type and content of each static file.
const FILES: [(&str, &str, &str); 10] = [
    ("style.css", CSS, include_str!("style.css")),
    ("main.js", SCRIPT, include_str!("main.js")),
    ("dom.js", SCRIPT, include_str!("dom.js")),
    ("units.js", SCRIPT, include_str!("units.js")),
    ("topology.js", SCRIPT, include_str!("topology.js")),
    ("map.js", SCRIPT, include_str!("map.js")),
    ("rates.js", SCRIPT, include_str!("rates.js")),
    ("nodes.js", SCRIPT, include_str!("nodes.js")),
    ("operator.js", SCRIPT, include_str!("operator.js")),
    ("explain.js", SCRIPT, include_str!("explain.js")),
];

/// The Content Security Policy. The page may load from and connect to this node only, and cannot be framed.
/// Untrusted text that reaches the page by mistake therefore cannot run or send data elsewhere.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

pub(super) async fn index() -> Response {
    answer(HTML, INDEX)
}

pub(super) async fn file(Path(name): Path<String>) -> Response {
    let found = FILES.into_iter().find(|(known, ..)| *known == name);
    found.map_or(StatusCode::NOT_FOUND.into_response(), |(_, kind, content)| answer(kind, content))
}

fn answer(kind: &'static str, content: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        // Make browsers revalidate, because a new release serves different content under the same names.
        (CACHE_CONTROL, "no-cache"),
    ];
    (headers, content).into_response()
}
