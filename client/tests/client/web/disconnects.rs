//! Tests browsers that disconnect before the response arrives, which makes the server cancel the request.

use axum::http::StatusCode;
use sojourn_client::Error;
use sojourn_client::web::HalfCloseListener;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{TestSite, start_site, start_site_with_configs};
use crate::browser::Browser;
use crate::support::{Behavior, eventually};

/// Sends a request and cancels it as soon as the handler has started.
async fn send_and_cancel(site: &TestSite, browser: &Browser, path: &str) {
    let mut request = Box::pin(browser.send(&site.app, path));
    assert!(futures::poll!(&mut request).is_pending(), "{path} must wait for a node");
}

#[tokio::test]
async fn logout_completes_after_request_is_canceled() {
    let site = start_site().await;
    for path in ["/logout", "/careless-logout"] {
        let mut browser = Browser::default();
        browser.visit(&site.app, "/login/ada").await;
        send_and_cancel(&site, &browser, path).await;
        eventually("the session is revoked", || site.cluster.sessions().live_count() == 0).await;
        assert_eq!(browser.visit(&site.app, "/whoami").await.body, "nobody");
    }
}

#[tokio::test]
async fn login_completes_after_request_is_canceled() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    let ada_id = browser.session_id();
    site.drain_requests();
    send_and_cancel(&site, &browser, "/login/eve").await;
    eventually("the session is replaced", || site.drain_requests().contains(&"revoke")).await;
    assert!(matches!(site.client.get("shop", &ada_id).await, Err(Error::Revoked(_))));
}

#[tokio::test]
async fn started_write_completes_after_request_is_canceled() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    site.drain_requests();
    send_and_cancel(&site, &browser, "/blind/theme/dark").await;
    eventually("the update is sent", || site.drain_requests().contains(&"update")).await;
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
}

#[tokio::test]
async fn finish_writes_waits_for_in_flight_logout() {
    let site = start_site().await;
    site.session_layer.finish_writes().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    send_and_cancel(&site, &browser, "/logout").await;
    assert_eq!(site.cluster.sessions().live_count(), 1);
    site.session_layer.finish_writes().await;
    assert_eq!(site.cluster.sessions().live_count(), 0);
}

/// Uses a real HTTP server and TCP connection, instead of canceling the request's future.
#[tokio::test]
async fn logout_completes_after_connection_closes() {
    let site = start_site_with_configs(|config| config.attempt_timeout_ms = 100, |_| {}).await;
    let browser = logged_in_browser(&site).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(axum::serve(listener, site.app.clone()).into_future());
    site.cluster.set_behavior("eu-1", Behavior::Unresponsive);
    site.drain_requests();
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(raw_http_request(&browser, "/logout").as_bytes()).await.unwrap();
    eventually("the logout has started", || !site.drain_requests().is_empty()).await;
    drop(connection);
    site.cluster.set_behavior("eu-1", Behavior::Normal);
    eventually("the session is revoked", || site.cluster.sessions().live_count() == 0).await;
    server.abort();
}

/// Without `HalfCloseListener`, the server drops a request unhandled if the connection closes right after it.
#[tokio::test]
async fn half_close_listener_lets_handler_finish_after_client_closes() {
    let site = start_site().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = axum::serve(HalfCloseListener::new(listener), site.app.clone());
    let server = tokio::spawn(server.into_future());
    for path in ["/logout", "/checked-logout"] {
        for _ in 0..20 {
            let browser = logged_in_browser(&site).await;
            let mut connection = TcpStream::connect(address).await.unwrap();
            connection.write_all(raw_http_request(&browser, "/idle").as_bytes()).await.unwrap();
            assert!(
                connection.read(&mut [0; 4_096]).await.unwrap() > 0,
                "the server must respond to the first request"
            );
            // The server runs on this thread, so it sees the next request and the connection close together.
            connection.write_all(raw_http_request(&browser, path).as_bytes()).await.unwrap();
            drop(connection);
            eventually("the session is revoked", || site.cluster.sessions().live_count() == 0).await;
        }
    }
    let browser = logged_in_browser(&site).await;
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(raw_http_request(&browser, "/whoami").as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK") && response.ends_with("ada"), "{response}");
    server.abort();
}

async fn logged_in_browser(site: &TestSite) -> Browser {
    let mut browser = Browser::default();
    assert_eq!(browser.visit(&site.app, "/login/ada").await.status, StatusCode::OK);
    browser
}

fn raw_http_request(browser: &Browser, path: &str) -> String {
    let cookie = browser.cookie.as_deref().unwrap();
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\ncookie: {cookie}\r\n\r\n")
}
