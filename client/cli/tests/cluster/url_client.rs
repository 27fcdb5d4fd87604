//! Tests the Rust client with a URL and an API key. `tests/access` covers TLS, CRLs and the session layers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use axum::Router;
use axum::http::StatusCode;
use futures::future::BoxFuture;
use sojourn_client::{
    Auth, Changes, ClientBuilder, Connection, Connector, Consistency, Environment, Error, TokenRefused,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::harness::{Cluster, eventually};

/// The name of a counter, by which the balancer recognizes a response that contains the session.
const COUNTER: &str = "page-visits";

fn start(regions: &str, port: u16) -> (Cluster, ClientBuilder) {
    let options = ["--wan", "0ms", "--api-port", &port.to_string()];
    let cluster = Cluster::start_with_options(tempfile::tempdir().unwrap(), regions, 1, &options);
    let key = std::fs::read_to_string(cluster.data_dir.path().join("api-key")).unwrap();
    let builder = ClientBuilder::with_api_key(&format!("http://127.0.0.1:{port}"), &key)
        .configure(|config| config.request_timeout_ms(20_000).attempt_timeout_ms(10_000).streams_per_node(1));
    assert!(!format!("{builder:?}").contains(key.trim()));
    (cluster, builder)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_key_reaches_users_and_tokens_but_not_the_cluster() {
    let (cluster, builder) = start("eu", 24_610);
    let client = builder.connect().await.unwrap();
    assert_eq!(client.region(), "eu");
    let id = client.create("shop").changes(Changes::new().auth(Auth::new("ada"))).await.unwrap().id;
    eventually("the session is listed", || async {
        client.list_sessions("shop", "ada").await.unwrap().len() == 1
    })
    .await;

    for error in [
        client.watch("shop").await.err(),
        client.explain("shop", &id).await.err(),
        client.namespaces().await.err(),
        client.members().await.err(),
        client.status(&cluster.addresses("eu")[0], false).await.err(),
    ] {
        let Some(Error::PermissionDenied(details)) = error else { panic!("{error:?}") };
        assert_eq!(details.reason, "UNSUPPORTED_REQUEST");
        assert!(details.message.contains("needs a client certificate"), "{details}");
    }

    let verifier = client.token_verifier("shop", "orders").await.unwrap();
    let token = client.refresh("shop", &id, "orders").await.unwrap().0.token;
    assert_eq!(verifier.verify(&token), Err(TokenRefused::Unconfirmed));
    verifier.confirm(&token).await.unwrap();
    assert_eq!(verifier.verify(&token).unwrap().sub, "ada");
    client.end_all_sessions("shop", "ada").await.unwrap();
    verifier.confirm(&token).await.unwrap();
    assert_eq!(verifier.verify(&token), Err(TokenRefused::Ended));
}

/// A TCP load balancer that can close a connection instead of delivering a response.
struct Balancer {
    port_for_new_connections: AtomicU16,
    loses_next_response: Arc<AtomicBool>,
}

impl Connector for Balancer {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            let port = self.port_for_new_connections.load(Ordering::SeqCst);
            let (mut from_node, mut to_node) = TcpStream::connect(("127.0.0.1", port)).await?.into_split();
            let (near, far) = tokio::io::duplex(1 << 16);
            let (mut from_client, mut to_client) = tokio::io::split(far);
            let loses_response = self.loses_next_response.clone();
            let relay_responses = async move {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = from_node.read(&mut buffer).await {
                    let bytes = &buffer[..length];
                    let is_lost = String::from_utf8_lossy(bytes).contains(COUNTER)
                        && loses_response.swap(false, Ordering::SeqCst);
                    if is_lost || to_client.write_all(bytes).await.is_err() {
                        return;
                    }
                }
            };
            tokio::spawn(async move {
                tokio::select! {
                    () = relay_responses => {}
                    _ = tokio::io::copy(&mut from_client, &mut to_node) => {}
                }
            });
            Ok(Box::new(near) as Box<dyn Connection>)
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_response_behind_a_balancer_never_applies_an_update_twice() {
    const EU_PORT: u16 = 24_620;
    let (_cluster, builder) = start("eu,us", EU_PORT);
    let balancer =
        Arc::new(Balancer { port_for_new_connections: EU_PORT.into(), loses_next_response: Arc::default() });
    let client =
        builder.environment(Environment::real().with_connector(balancer.clone())).connect().await.unwrap();
    let id = client.create("shop").consistency(Consistency::All).await.unwrap().id;

    // The same node recognizes the retry. The other region would not, so it must not receive it.
    for (count, retry_port) in [(1, EU_PORT), (2, EU_PORT + 1)] {
        balancer.port_for_new_connections.store(retry_port, Ordering::SeqCst);
        balancer.loses_next_response.store(true, Ordering::SeqCst);
        let updated = client.update("shop", &id, Changes::new().add(COUNTER, 1)).return_session().await;
        assert!(!balancer.loses_next_response.load(Ordering::SeqCst));
        let read = client.get("shop", &id).consistency(Consistency::All).await.unwrap();
        assert_eq!(read.session.counter(COUNTER), count);
        assert_eq!(updated.is_ok(), retry_port == EU_PORT, "{updated:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_fail_over_past_a_proxys_error_page() {
    const PORT: u16 = 24_630;
    let (cluster, _) = start("eu", PORT);
    let key = std::fs::read_to_string(cluster.data_dir.path().join("api-key")).unwrap();
    for status in [StatusCode::TOO_MANY_REQUESTS, StatusCode::BAD_GATEWAY] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let urls = format!("http://{},http://127.0.0.1:{PORT}", listener.local_addr().unwrap());
        let proxy = Router::new().fallback(move || async move { (status, "<html></html>") });
        tokio::spawn(Server::builder().serve_with_incoming(proxy, TcpIncoming::from(listener)));
        let connect = || ClientBuilder::with_api_key(&urls, &key).connect();
        // Each new client tries the proxy first.
        connect().await.unwrap().token_keys().await.unwrap();
        connect().await.unwrap().end_all_sessions("shop", "ada").await.unwrap();
        let id = connect().await.unwrap().create("shop").await.unwrap().id;
        connect().await.unwrap().update("shop", &id, Changes::new().add(COUNTER, 1)).await.unwrap();
    }
}
