//! Tests browsers that disconnect before the response arrives, which makes the server cancel the request.

use axum::http::StatusCode;
use sojourn_client::Error;
use sojourn_client::web::HalfCloseListener;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{Site, site, site_of};
use crate::browser::Browser;
use crate::support::{Behaviour, eventually};

/// Sends a request and cancels it as soon as the handler has started.
async fn ask_and_go(site: &Site, browser: &Browser, path: &str) {
    let mut request = Box::pin(browser.send(&site.app, path));
    assert!(futures::poll!(&mut request).is_pending(), "{path} needs a node");
}

#[tokio::test]
async fn a_logout_is_made_all_the_same() {
    let site = site().await;
    for path in ["/logout", "/careless-logout"] {
        let mut browser = Browser::default();
        browser.ask(&site.app, "/login/ada").await;
        ask_and_go(&site, &browser, path).await;
        eventually("the session is ended", || site.cluster.sessions().live() == 0).await;
        assert_eq!(browser.ask(&site.app, "/whoami").await.body, "nobody");
    }
}

#[tokio::test]
async fn a_log_in_that_was_begun_is_made_whole() {
    let site = site().await;
    let mut browser = Browser::default();
    browser.ask(&site.app, "/login/ada").await;
    let hers = browser.id();
    site.calls();
    ask_and_go(&site, &browser, "/login/eve").await;
    eventually("the session is replaced", || site.calls().contains(&"revoke")).await;
    assert!(matches!(site.client.get("shop", &hers).await, Err(Error::Revoked(_))));
}

#[tokio::test]
async fn what_a_handler_changed_is_written_once_that_has_begun() {
    let site = site().await;
    let mut browser = Browser::default();
    browser.ask(&site.app, "/login/ada").await;
    site.calls();
    ask_and_go(&site, &browser, "/blind/theme/dark").await;
    eventually("it is written", || site.calls().contains(&"update")).await;
    assert_eq!(browser.ask(&site.app, "/get/theme").await.body, "dark");
}

#[tokio::test]
async fn a_server_that_stops_waits_for_what_was_begun() {
    let site = site().await;
    site.sessions.finish_writes().await;
    let mut browser = Browser::default();
    browser.ask(&site.app, "/login/ada").await;
    ask_and_go(&site, &browser, "/logout").await;
    assert_eq!(site.cluster.sessions().live(), 1);
    site.sessions.finish_writes().await;
    assert_eq!(site.cluster.sessions().live(), 0);
}

/// Uses a real HTTP server and TCP connection, instead of canceling the request's future.
#[tokio::test]
async fn a_logout_outlives_its_connection() {
    let site = site_of(|config| config.attempt_timeout_ms = 100, |_| {}).await;
    let browser = logged_in(&site).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(axum::serve(listener, site.app.clone()).into_future());
    site.cluster.behave("eu-1", Behaviour::Silent);
    site.calls();
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(request(&browser, "/logout").as_bytes()).await.unwrap();
    eventually("the logout has begun", || !site.calls().is_empty()).await;
    drop(connection);
    site.cluster.behave("eu-1", Behaviour::Answer);
    eventually("the session is ended", || site.cluster.sessions().live() == 0).await;
    server.abort();
}

/// Without `HalfCloseListener`, the server drops a request unhandled if the connection closes right after it.
#[tokio::test]
async fn a_handler_runs_to_its_end_where_the_end_of_the_connection_waits() {
    let site = site().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = axum::serve(HalfCloseListener::new(listener), site.app.clone());
    let server = tokio::spawn(server.into_future());
    for path in ["/logout", "/checked-logout"] {
        for _ in 0..20 {
            let browser = logged_in(&site).await;
            let mut connection = TcpStream::connect(address).await.unwrap();
            connection.write_all(request(&browser, "/idle").as_bytes()).await.unwrap();
            assert!(connection.read(&mut [0; 4_096]).await.unwrap() > 0, "the server waits for more");
            // The server runs on this thread, so it sees the next request and the connection close together.
            connection.write_all(request(&browser, path).as_bytes()).await.unwrap();
            drop(connection);
            eventually("the session is ended", || site.cluster.sessions().live() == 0).await;
        }
    }
    let browser = logged_in(&site).await;
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(request(&browser, "/whoami").as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK") && answer.ends_with("ada"), "{answer}");
    server.abort();
}

async fn logged_in(site: &Site) -> Browser {
    let mut browser = Browser::default();
    assert_eq!(browser.ask(&site.app, "/login/ada").await.status, StatusCode::OK);
    browser
}

fn request(browser: &Browser, path: &str) -> String {
    let cookie = browser.cookie.as_deref().unwrap();
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\ncookie: {cookie}\r\n\r\n")
}
