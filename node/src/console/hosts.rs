//! Protects the console against DNS rebinding. Without a host check, a malicious page could point its own
//! domain at a node and read the console.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::HOST;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

pub(super) async fn require_allowed_host(
    State(hosts): State<Arc<[String]>>,
    request: Request,
    next: Next,
) -> Response {
    if is_allowed_host(&hosts, request.headers()) {
        return next.run(request).await;
    }
    let message = "the console does not accept this host name; add it to api.console_hosts\n";
    (StatusCode::MISDIRECTED_REQUEST, message).into_response()
}

fn is_allowed_host(hosts: &[String], headers: &HeaderMap) -> bool {
    // Browsers send Fetch Metadata only to HTTPS and loopback URLs, and scripts cannot add it. This request
    // therefore reached a proxy or this port with a valid certificate for the host name, which a rebinding
    // attacker does not have.
    if headers.contains_key("sec-fetch-site") && super::login::is_forwarded_https(headers) {
        return true;
    }
    let authority = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    authority.is_some_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
        host.parse::<IpAddr>().is_ok()
            || host.rsplit('.').next() == Some("localhost")
            || hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(&host))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_only_ip_addresses_known_hosts_and_https_proxies() {
        let allows = |headers: &[(&'static str, &str)]| {
            let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            is_allowed_host(&["eu-1.example".to_owned()], &headers.collect())
        };
        for host in ["10.0.0.1:7081", "[::1]:7081", "localhost", "a.localhost:1", "EU-1.example.:7081"] {
            assert!(allows(&[("host", host)]), "{host}");
        }
        for host in ["other.example", "localhost.example", "10.0.0.1.example", "a.eu-1.example", ""] {
            assert!(!allows(&[("host", host), ("x-forwarded-proto", "https")]), "{host}");
        }
        assert!(allows(&[
            ("host", "other.example"),
            ("x-forwarded-proto", "https"),
            ("sec-fetch-site", "none")
        ]));
    }
}
