//! Tests mutual TLS authentication and connection limits over real sockets.

use std::sync::Arc;
use std::time::Duration;

use crate::support::TestCa;
use futures::future::join_all;
use sojourn_node::env::Environment;
use sojourn_node::security::{NodeTls, PeerIdentity, TlsError, TlsFiles};
use sojourn_node::transport::{
    ExpectedPeerIdentity, PeerAddressOverrides, PeerChannels, TlsChannels, TransportLimits, serve,
    startup_routes,
};
use sojourn_proto::membership::v1::RaftRequest;
use sojourn_proto::membership::v1::membership_service_client::MembershipServiceClient;
use tokio::net::{TcpListener, TcpStream};
use tonic::service::Routes;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_types::StatusExt;

const SERVER_URI: &str = "sojourn://dev/node/eu/eu-1";

struct TestServer {
    _dir: tempfile::TempDir,
    authority: TestCa,
    env: Environment,
    address: String,
}

fn node_identity(name: &str) -> PeerIdentity {
    PeerIdentity::Node { name: name.into(), region: "eu".into() }
}

fn client_identity() -> PeerIdentity {
    PeerIdentity::Client { name: "shop".into() }
}

impl TestServer {
    /// Starts a server that has the identity of node `eu-1` and serves only the health service.
    async fn new(limits: TransportLimits) -> Self {
        Self::start_with_routes(Routes::new(tonic_health::server::health_reporter().1), limits).await
    }

    async fn start_with_routes(routes: Routes, limits: TransportLimits) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = TestCa::new(dir.path());
        let env = Environment::real();
        let files = authority.issue("server", &[SERVER_URI]);
        let tls = NodeTls::load(&files, "dev", &node_identity("eu-1"), env.clock.clone()).unwrap();
        let listener = env.network.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap();
        let server_env = env.clone();
        env.spawn.spawn(
            "test.serve",
            Box::pin(async move {
                serve(listener, tls, routes, &limits, &server_env, std::future::pending()).await.unwrap();
            }),
        );
        Self { _dir: dir, authority, env, address }
    }

    fn client_channels(&self, files: &TlsFiles, cluster: &str, identity: &PeerIdentity) -> TlsChannels {
        let tls = NodeTls::load(files, cluster, identity, self.env.clock.clone()).unwrap();
        TlsChannels::new(self.env.clone(), tls, TransportLimits::default(), PeerAddressOverrides::new())
    }

    async fn check_health(&self, channels: &TlsChannels, expect: ExpectedPeerIdentity) -> Result<(), Status> {
        let channel = channels.channel(&self.address, expect);
        let call = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
        call.map(drop)
    }
}

fn expect_eu_node(name: &str) -> ExpectedPeerIdentity {
    ExpectedPeerIdentity::Node { name: name.into(), region: "eu".into() }
}

#[tokio::test]
async fn nodes_and_clients_of_the_cluster_are_served() {
    let server = TestServer::new(TransportLimits::default()).await;
    let files = server.authority.issue("client", &["sojourn://dev/client/shop"]);
    let channels = server.client_channels(&files, "dev", &client_identity());
    server.check_health(&channels, ExpectedPeerIdentity::AnyNode).await.unwrap();
    server.check_health(&channels, expect_eu_node("eu-1")).await.unwrap();
}

#[tokio::test]
async fn forgetting_a_channel_notifies_only_its_users() {
    let server = TestServer::new(TransportLimits::default()).await;
    let files = server.authority.issue("eu-2", &["sojourn://dev/node/eu/eu-2"]);
    let channels = server.client_channels(&files, "dev", &node_identity("eu-2"));
    let open = || channels.channel_until_forgotten(&server.address, expect_eu_node("eu-1")).1;
    let forgotten = open();
    channels.forget(&server.address, &expect_eu_node("eu-1"));
    assert!(forgotten.is_cancelled());
    assert!(!open().is_cancelled());
}

#[tokio::test]
async fn request_canceled_while_connecting_does_not_fail_the_next_request() {
    let server = TestServer::new(TransportLimits::default()).await;
    let files = server.authority.issue("eu-2", &["sojourn://dev/node/eu/eu-2"]);
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let channels = server.client_channels(&files, "dev", &node_identity("eu-2"));
    let mut health =
        HealthClient::new(channels.channel(&relay.local_addr().unwrap().to_string(), expect_eu_node("eu-1")));
    tokio::select! {
        _ = health.check(HealthCheckRequest::default()) => panic!("nobody has answered"),
        accepted = relay.accept() => drop(accepted),
    }
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60)).await;
    tokio::time::resume();
    let forward = async {
        let (mut caller, _) = relay.accept().await?;
        tokio::io::copy_bidirectional(&mut caller, &mut TcpStream::connect(&server.address).await?).await
    };
    tokio::select! {
        response = health.check(HealthCheckRequest::default()) => assert!(response.is_ok(), "{response:?}"),
        ended = forward => panic!("{ended:?}"),
    }
}

#[tokio::test]
async fn dialer_rejects_a_node_with_an_unexpected_name() {
    let server = TestServer::new(TransportLimits::default()).await;
    let files = server.authority.issue("eu-2", &["sojourn://dev/node/eu/eu-2"]);
    let channels = server.client_channels(&files, "dev", &node_identity("eu-2"));
    let error = server.check_health(&channels, expect_eu_node("eu-3")).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    let text = error_chain(&error).join(": ");
    assert!(text.contains("expected node eu-3 in region eu"), "{text}");
}

#[tokio::test]
async fn certificate_for_another_cluster_is_rejected_with_the_reason() {
    let server = TestServer::new(TransportLimits::default()).await;
    let files = server.authority.issue("foreign", &["sojourn://prod/client/shop"]);
    // Only a client that does not check the server's cluster gets far enough to see the server's rejection.
    let error = RawTlsClient::new(&server, &files).check_health().await.unwrap_err();
    assert_eq!(error.code(), Code::Unauthenticated);
    assert!(
        error.message().contains("for cluster \"prod\", but this is cluster \"dev\""),
        "{}",
        error.message()
    );
    let details = error.get_error_details();
    assert_eq!(details.error_info().unwrap().reason, "BAD_CERTIFICATE");
}

#[tokio::test]
async fn rejects_certificate_without_exactly_one_identity() {
    let server = TestServer::new(TransportLimits::default()).await;
    for (file, uris) in
        [("none", &[][..]), ("two", &["sojourn://dev/client/a", "sojourn://dev/client/b"][..])]
    {
        let files = server.authority.issue(file, uris);
        let error = RawTlsClient::new(&server, &files).check_health().await.unwrap_err();
        assert_eq!(error.code(), Code::Unauthenticated);
        assert!(error.message().contains("must have exactly one"), "{}", error.message());
    }
}

#[tokio::test]
async fn handshake_rejects_certificate_from_another_ca() {
    let server = TestServer::new(TransportLimits::default()).await;
    let dir = tempfile::tempdir().unwrap();
    let mut files = TestCa::new(dir.path()).issue("client", &["sojourn://dev/client/shop"]);
    files.ca_file = server.authority.issue("trusted", &[]).ca_file;
    let error = RawTlsClient::new(&server, &files).check_health().await.unwrap_err();
    let text = error_chain(&error).join(": ");
    assert!(text.contains("received fatal alert"), "{text}");
}

#[tokio::test]
async fn clients_cannot_call_node_to_node_rpcs() {
    let server = TestServer::new(TransportLimits::default()).await;
    let files = server.authority.issue("client", &["sojourn://dev/client/shop"]);
    let channels = server.client_channels(&files, "dev", &client_identity());
    let channel = channels.channel(&server.address, ExpectedPeerIdentity::AnyNode);
    let error = MembershipServiceClient::new(channel).vote(RaftRequest::default()).await.unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied);
    assert_eq!(error.get_error_details().error_info().unwrap().reason, "NODE_CERTIFICATE_REQUIRED");
}

#[tokio::test(start_paused = true)]
async fn rejected_requests_do_not_close_the_connection() {
    // On a busy machine, the server's time limits would close the connection. A blocking task keeps the paused
    // clock from advancing.
    let (_clock_guard, test_end) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || test_end.recv());
    let routes = startup_routes(Routes::default(), Environment::real().spawn);
    let server = TestServer::start_with_routes(routes, TransportLimits::default()).await;
    for (uri, reason) in
        [("sojourn://dev/client/shop", "NOT_READY"), ("sojourn://prod/client/shop", "BAD_CERTIFICATE")]
    {
        let channel = RawTlsClient::new(&server, &server.authority.issue(reason, &[uri])).channel;
        // The request is large, so that the rejection arrives before the request has been fully sent.
        let request = HealthCheckRequest { service: "a".repeat(40_000) };
        let call = |_| async { HealthClient::new(channel.clone()).check(request.clone()).await.unwrap_err() };
        for _ in 0..20 {
            for error in join_all((0..200).map(call)).await {
                assert!(error.get_details_error_info().is_some_and(|info| info.reason == reason), "{error}");
            }
        }
    }
}

#[tokio::test]
async fn a_node_starts_only_with_its_own_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let authority = TestCa::new(dir.path());
    let files = authority.issue("server", &[SERVER_URI]);
    let clock = Environment::real().clock;
    let load = |cluster: &str, identity: &PeerIdentity| {
        NodeTls::load(&files, cluster, identity, clock.clone()).map(drop)
    };
    assert!(load("dev", &node_identity("eu-1")).is_ok());
    assert!(matches!(load("dev", &node_identity("eu-2")), Err(TlsError::OtherNode { .. })));
    assert!(matches!(load("prod", &node_identity("eu-1")), Err(TlsError::Identity { .. })));
    let missing = TlsFiles { ca_file: "none.pem".into(), ..files.clone() };
    let error = NodeTls::load(&missing, "dev", &node_identity("eu-1"), clock).map(drop).unwrap_err();
    assert!(error.to_string().contains("none.pem"), "{error}");
}

#[tokio::test]
async fn connection_limit_rejects_clients_but_not_nodes_or_operators() {
    let server = TestServer::new(TransportLimits { connections_max: 1, ..TransportLimits::default() }).await;
    let connect = |file: &str, uri_path: &str, identity: PeerIdentity| {
        let files = server.authority.issue(file, &[&format!("sojourn://dev/{uri_path}")]);
        server.client_channels(&files, "dev", &identity)
    };
    let first = connect("first", "client/shop", client_identity());
    server.check_health(&first, ExpectedPeerIdentity::AnyNode).await.unwrap();
    let second = connect("second", "client/shop", client_identity());
    assert!(
        server.check_health(&second, ExpectedPeerIdentity::AnyNode).await.is_err(),
        "a connection over the limit must be rejected"
    );
    let operator = connect("operator", "client/operator", PeerIdentity::Client { name: "operator".into() });
    server.check_health(&operator, ExpectedPeerIdentity::AnyNode).await.unwrap();
    let other_node = connect("node", "node/eu/eu-2", node_identity("eu-2"));
    server.check_health(&other_node, ExpectedPeerIdentity::AnyNode).await.unwrap();
    drop(first);
    let slot_freed =
        async { while server.check_health(&second, ExpectedPeerIdentity::AnyNode).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(20), slot_freed).await.unwrap();
}

/// A client that uses rustls directly, and so accepts any server certificate signed by the CA without
/// checking its identity.
struct RawTlsClient {
    channel: tonic::transport::Channel,
}

impl RawTlsClient {
    fn new(server: &TestServer, files: &TlsFiles) -> Self {
        use hyper_util::rt::TokioIo;
        use rustls::pki_types::pem::PemObject;
        use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&files.ca_file).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_file(&files.cert_file).unwrap()],
                PrivateKeyDer::from_pem_file(&files.key_file).unwrap(),
            )
            .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let network = server.env.network.clone();
        let address = server.address.clone();
        let connect = tower::service_fn(move |_: tonic::transport::Uri| {
            let network = network.clone();
            let address = address.clone();
            let connector = connector.clone();
            async move {
                let connection = network.connect(&address).await?;
                let host = ServerName::try_from("localhost").unwrap();
                connector.connect(host, connection).await.map(TokioIo::new)
            }
        });
        let endpoint = tonic::transport::Endpoint::from_static("http://test");
        Self { channel: endpoint.connect_with_connector_lazy(connect) }
    }

    async fn check_health(self) -> Result<(), Status> {
        HealthClient::new(self.channel).check(HealthCheckRequest::default()).await.map(drop)
    }
}

/// Returns the messages of an error and all its sources.
fn error_chain(error: &dyn std::error::Error) -> Vec<String> {
    std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string).collect()
}
