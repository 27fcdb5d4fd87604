//! Checks the guards of each console route that reads private data or ends sessions.

use serde_json::json;

use super::fixture::{OWN_NAMESPACE, PASSWORD, SecuredNode, default_grants};
use super::probe::post_to_console;
use super::table::CONSOLE_ROUTES;
use crate::support::daemon::http_request;

#[tokio::test(flavor = "multi_thread")]
async fn every_support_route_is_guarded_and_audited() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let log_in = || {
        let response = post_to_console(&fixture, "login", "", &json!({ "password": PASSWORD }).to_string());
        format!("cookie: {}\r\n", response.split_once("set-cookie: ").unwrap().1.split_once(';').unwrap().0)
    };
    let cookie = log_in();
    let ended_cookie = log_in();
    post_to_console(&fixture, "logout", &ended_cookie, "");
    let body =
        json!({ "namespace": OWN_NAMESPACE, "user": "ada", "reference": "1", "token": "", "session_id": "" })
            .to_string();
    for (route, method) in CONSOLE_ROUTES {
        let post = |headers: &str, content_type: &str, body: &str| {
            let head = format!("POST /console/{route} HTTP/1.1\r\ncontent-type: {content_type}\r\n{headers}");
            http_request(&fixture.http_address, &head, body).map(|response| response[9..12].to_owned())
        };
        for (headers, status) in [
            (String::new(), "401"),
            (ended_cookie.clone(), "401"),
            (format!("{cookie}sec-fetch-site: cross-site\r\n"), "403"),
            (format!("{cookie}host: rebound.example\r\n"), "421"),
        ] {
            assert_eq!(post(&headers, "application/json", &body).unwrap(), status, "{route}");
        }
        assert_eq!(post(&cookie, "text/plain", &body).unwrap(), "415", "{route}");
        // The node may reset the connection instead of reading the rest.
        let oversized = post(&cookie, "application/json", &format!("{body}{}", " ".repeat(32 << 10)));
        assert!(oversized.is_none_or(|status| status == "413"), "{route}");

        post(&cookie, "application/json", &body).unwrap();
        fixture.wait_for_audit_entry(&[("client", "(console)"), ("method", method)]).await;
    }
    let served = fixture
        .read_audit_entries()
        .iter()
        .filter(|line| line["client"] == "(console)" && line["method"] != "console login")
        .count();
    assert_eq!(served, CONSOLE_ROUTES.len(), "a rejected request must not run");
}
