//! Test clients for all access paths, behind one common interface.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use sojourn_node::env::Environment;
use sojourn_node::security::{NodeTls, PeerIdentity, TlsFiles};
use sojourn_node::transport::{
    ExpectedPeerIdentity, PeerAddressOverrides, PeerChannels, TlsChannels, TransportLimits,
};
use sojourn_proto::feed::v1 as feed;
use sojourn_proto::feed::v1::feed_service_client::FeedServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::fixture::{ADMIN_USER, OWN_NAMESPACE, PASSWORD, SecuredNode};
use super::table::AccessPath;
use crate::access::{call_rpc, error_reason};
use crate::support::RedisClient;
use crate::support::TestCa;
use crate::support::daemon::http_request;
use crate::support::http_port::{
    AddApiKey, AuthenticatedChannel, HttpConnection, api_key, channel_with_api_key, response_reason,
};
use crate::support::oidc_provider::TestProvider;

type PipelineStream = (mpsc::UnboundedSender<pb::PipelineRequest>, Streaming<pb::PipelineResponse>);
type ConsoleEventStream = Lines<BufReader<TcpStream>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeOutcome {
    Served,
    /// The request was denied because the client lacks a grant.
    Denied,
    Throttled,
    /// Authentication failed, or the connection was refused or closed.
    Rejected,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Credentials {
    Valid,
    /// A wrong password or API key, a certificate from another CA, or a token from another provider.
    Wrong,
}

/// A test client that uses one access path, with a single connection or login.
pub(super) struct Probe<'a> {
    fixture: &'a SecuredNode,
    pub(super) path: AccessPath,
    state: ProbeConnection,
}

enum ProbeConnection {
    Grpc(AuthenticatedChannel),
    Pipeline(AuthenticatedChannel, Option<PipelineStream>),
    Feed(Channel, Option<Streaming<feed::WatchEvents>>),
    /// A node-to-node channel, with its TLS configuration and the files to reload it from.
    Link(Channel, NodeTls, TlsFiles),
    /// A Redis connection, and whether it has subscribed to messages.
    Redis(RedisClient, bool),
    /// The password that is sent with each HTTP request.
    Http(&'static str),
    /// The console's login cookie, and its event stream once opened.
    Console(String, Option<ConsoleEventStream>),
    /// A connection to the HTTP port, and the API key that is sent with each request.
    WithApiKey(HttpConnection, String),
    /// A connection to the HTTP port, and the provider that signs the tokens if it is not the fixture's.
    OidcLogout(HttpConnection, Option<TestProvider>),
}

impl<'a> Probe<'a> {
    pub(super) async fn open(fixture: &'a SecuredNode, path: AccessPath, credentials: Credentials) -> Self {
        let password = if credentials == Credentials::Valid { PASSWORD } else { "a wrong password" };
        let key =
            api_key(&if credentials == Credentials::Valid { path.user_name() } else { "unknown".into() });
        let state = match path {
            AccessPath::Connect | AccessPath::Gateway => {
                ProbeConnection::WithApiKey(HttpConnection::open(&fixture.api_address).await, key)
            }
            AccessPath::KeyGrpc => ProbeConnection::Grpc(channel_with_api_key(&fixture.api_address, &key)),
            AccessPath::KeyPipeline => {
                ProbeConnection::Pipeline(channel_with_api_key(&fixture.api_address, &key), None)
            }
            AccessPath::OidcLogout => {
                let forger =
                    if credentials == Credentials::Wrong { Some(TestProvider::start().await) } else { None };
                ProbeConnection::OidcLogout(HttpConnection::open(&fixture.api_address).await, forger)
            }
            AccessPath::Redis | AccessPath::Script | AccessPath::PubSub => {
                let mut redis = RedisClient::connect(&fixture.redis_address).await;
                redis.run_command(&["AUTH", &path.user_name(), password]).await;
                ProbeConnection::Redis(redis, false)
            }
            AccessPath::Http => ProbeConnection::Http(password),
            AccessPath::Console => {
                let response =
                    post_to_console(fixture, "login", "", &format!("{{\"password\":\"{password}\"}}"));
                let cookie = response.split_once("set-cookie: ").and_then(|(_, rest)| rest.split_once(';'));
                ProbeConnection::Console(cookie.unwrap_or_default().0.to_owned(), None)
            }
            _ => {
                let files = tls_files_for(fixture, path, credentials);
                let tls = load_node_tls(&files, path);
                let channels = TlsChannels::new(
                    Environment::real(),
                    tls.clone(),
                    TransportLimits::default(),
                    PeerAddressOverrides::new(),
                );
                let channel =
                    channels.channel(fixture.daemon.cluster.listen_address(0), ExpectedPeerIdentity::AnyNode);
                let without_key = InterceptedService::new(channel.clone(), AddApiKey(None));
                match path {
                    AccessPath::Grpc => ProbeConnection::Grpc(without_key),
                    AccessPath::Pipeline => ProbeConnection::Pipeline(without_key, None),
                    AccessPath::Feed => ProbeConnection::Feed(channel, None),
                    _ => ProbeConnection::Link(channel, tls, files),
                }
            }
        };
        Self { fixture, path, state }
    }

    /// Reloads the TLS files of a node-to-node probe, as a node does on SIGHUP. Does nothing for other
    /// probes.
    pub(super) fn reload_tls(&self) {
        if let ProbeConnection::Link(_, tls, files) = &self.state {
            tls.replace_certificates(&load_node_tls(files, self.path));
        }
    }

    /// Sends one request for `namespace` and classifies the response.
    pub(super) async fn send_request(&mut self, namespace: &str) -> ProbeOutcome {
        let database = if namespace == OWN_NAMESPACE { "0" } else { "1" };
        match &mut self.state {
            ProbeConnection::Grpc(channel) => outcome_from_grpc_result(
                call_rpc(channel, "/sojourn.session.v1.SessionService/Create", namespace).await,
            ),
            ProbeConnection::Feed(channel, _) => outcome_from_grpc_result(
                call_rpc(channel, "/sojourn.feed.v1.FeedService/Watch", namespace).await,
            ),
            ProbeConnection::Link(channel, ..) => outcome_from_grpc_result(
                call_rpc(channel, "/sojourn.cluster.v1.ClusterService/GetLayout", "").await,
            ),
            ProbeConnection::Pipeline(channel, stream) => create_on_pipeline(channel, stream, namespace)
                .await
                .unwrap_or_else(|status| outcome_from_grpc_result(Err(status))),
            ProbeConnection::Redis(redis, _) if self.path == AccessPath::PubSub => outcome_from_redis_reply(
                redis.run_command(&["PUBLISH", &format!("__keyevent@{database}__:del"), "forged"]).await,
            ),
            ProbeConnection::Redis(redis, _) => {
                redis.run_command(&["SELECT", database]).await;
                let script: &[&str] = &["EVAL", "return redis.pcall('SET', KEYS[1], 1)", "1", "key"];
                outcome_from_redis_reply(
                    redis
                        .run_command(if self.path == AccessPath::Script {
                            script
                        } else {
                            &["SET", "key", "1"]
                        })
                        .await,
                )
            }
            ProbeConnection::WithApiKey(connection, key) => {
                let response = if self.path == AccessPath::Gateway {
                    let create = pb::CreateRequest { namespace: namespace.into(), ..Default::default() };
                    let created =
                        self.fixture.node.session_client().create(create).await.unwrap().into_inner();
                    connection.check_cookie(key, namespace, &format!("id={}", created.session_id)).await
                } else {
                    connection
                        .call(key, "session.v1.SessionService/Create", &json!({ "namespace": namespace }))
                        .await
                };
                outcome_from_http_port_response(response)
            }
            ProbeConnection::OidcLogout(connection, forger) => {
                // The response to a fresh token takes a second, which would keep a probe below any rate limit.
                let claims = json!({ "sub": "ada", "iat": Environment::real().clock.wall_ms() / 1_000 - 3 });
                let token = forger.as_ref().unwrap_or(&self.fixture.provider).logout_token(claims);
                outcome_from_http_port_response(connection.send_logout_token(namespace, &token).await)
            }
            ProbeConnection::Http(password) => outcome_from_http_response(&post_revoke(
                self.fixture,
                password,
                "",
                &format!("token=unknown&namespace={namespace}"),
            )),
            ProbeConnection::Console(cookie, _) => {
                let headers = format!("cookie: {cookie}\r\n");
                outcome_from_http_response(&post_to_console(
                    self.fixture,
                    "log-filter",
                    &headers,
                    "{\"log_filter\":\"\"}",
                ))
            }
        }
    }

    /// Returns whether the node still serves this probe. Streaming paths open their stream on the first call
    /// and never reopen it.
    pub(super) async fn is_served(&mut self) -> bool {
        match &mut self.state {
            ProbeConnection::Feed(channel, stream) => {
                if stream.is_none() {
                    let request =
                        feed::WatchRequest { namespace: OWN_NAMESPACE.into(), ..Default::default() };
                    let Ok(opened) = FeedServiceClient::new(channel.clone()).watch(request).await else {
                        return false;
                    };
                    stream.insert(opened.into_inner()).message().await.unwrap();
                }
                let create = pb::CreateRequest { namespace: OWN_NAMESPACE.into(), ..Default::default() };
                self.fixture.node.session_client().create(create).await.unwrap();
                while let Ok(Some(message)) = stream.as_mut().unwrap().message().await {
                    if !message.events.is_empty() {
                        return true;
                    }
                }
                false
            }
            ProbeConnection::Redis(redis, has_subscribed) if self.path == AccessPath::PubSub => {
                if !std::mem::replace(has_subscribed, true) {
                    redis.run_command(&["PSUBSCRIBE", "*"]).await;
                }
                self.fixture.connect_redis_as(ADMIN_USER).await.run_inline("PUBLISH news hello").await != "0"
                    && redis.try_read_reply().await == Some("pmessage * news hello".into())
            }
            ProbeConnection::Console(cookie, page) => {
                if page.is_none() {
                    *page = Some(open_console_events(self.fixture, cookie).await);
                }
                wait_for_console_event(page.as_mut().unwrap()).await
            }
            _ => self.send_request(OWN_NAMESPACE).await == ProbeOutcome::Served,
        }
    }
}

fn tls_files_for(fixture: &SecuredNode, path: AccessPath, credentials: Credentials) -> TlsFiles {
    let valid_files = fixture.issue_certificate(path);
    let other = TestCa::new(&fixture.file_path("other-ca")).issue("peer", &[&path.certificate_uri()]);
    match (path, credentials) {
        (AccessPath::OutboundLink, Credentials::Valid) => {
            // Only the dialer's check counts here, so its own certificate must not be on the CRL.
            let files = fixture.daemon.cluster.ca().issue("dialer", &[&path.certificate_uri()]);
            TlsFiles { crl_file: Some(fixture.file_path("crl")), ..files }
        }
        (AccessPath::OutboundLink, Credentials::Wrong) => TlsFiles { ca_file: other.ca_file, ..valid_files },
        (_, Credentials::Valid) => valid_files,
        (_, Credentials::Wrong) => TlsFiles { ca_file: valid_files.ca_file, ..other },
    }
}

pub(super) fn load_node_tls(files: &TlsFiles, path: AccessPath) -> NodeTls {
    let identity = match path {
        AccessPath::InboundLink | AccessPath::OutboundLink => {
            PeerIdentity::Node { name: path.user_name(), region: "us".into() }
        }
        _ => PeerIdentity::Client { name: path.user_name() },
    };
    NodeTls::load(files, "dev", &identity, Environment::real().clock).unwrap()
}

async fn create_on_pipeline(
    channel: &AuthenticatedChannel,
    stream: &mut Option<PipelineStream>,
    namespace: &str,
) -> Result<ProbeOutcome, Status> {
    if stream.is_none() {
        let (requests, receiver) = mpsc::unbounded_channel();
        let opened = SessionServiceClient::new(channel.clone())
            .pipeline(UnboundedReceiverStream::new(receiver))
            .await?;
        *stream = Some((requests, opened.into_inner()));
    }
    let (requests, responses) = stream.as_mut().unwrap();
    let create = pb::pipeline_call::Call::Create(pb::CreateRequest {
        namespace: namespace.into(),
        ..Default::default()
    });
    let _ = requests.send(pb::PipelineRequest {
        calls: vec![pb::PipelineCall { call: Some(create), ..Default::default() }],
    });
    Ok(match responses.message().await?.and_then(|mut response| response.replies.pop()?.reply) {
        Some(pb::pipeline_reply::Reply::Error(error)) => outcome_from_reason(&error.reason),
        Some(_) => ProbeOutcome::Served,
        None => ProbeOutcome::Rejected,
    })
}

pub(super) fn post_revoke(fixture: &SecuredNode, password: &str, headers: &str, form: &str) -> String {
    let basic = STANDARD.encode(format!("{}:{password}", AccessPath::Http.user_name()));
    let head = format!(
        "POST /revoke HTTP/1.1\r\ncontent-type: application/x-www-form-urlencoded\r\nauthorization: Basic {basic}\r\n{headers}"
    );
    http_request(&fixture.http_address, &head, form).unwrap_or_default()
}

pub(super) fn post_to_console(fixture: &SecuredNode, action: &str, headers: &str, body: &str) -> String {
    let head = format!("POST /console/{action} HTTP/1.1\r\ncontent-type: application/json\r\n{headers}");
    http_request(&fixture.http_address, &head, body).unwrap_or_default()
}

/// Opens the server-sent event stream that the console page subscribes to.
pub(super) async fn open_console_events(fixture: &SecuredNode, cookie: &str) -> ConsoleEventStream {
    let mut stream = TcpStream::connect(&fixture.http_address).await.unwrap();
    let request = format!(
        "GET /console/events HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncookie: {cookie}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    BufReader::new(stream).lines()
}

pub(super) async fn wait_for_console_event(page: &mut ConsoleEventStream) -> bool {
    while let Ok(Some(line)) = page.next_line().await {
        if line.starts_with("data: ") {
            return true;
        }
    }
    false
}

fn outcome_from_reason(reason: &str) -> ProbeOutcome {
    match reason {
        "NOT_GRANTED" => ProbeOutcome::Denied,
        "TOO_MANY_CALLS" => ProbeOutcome::Throttled,
        // An error without a reason is a transport failure.
        "" | "BAD_API_KEY" => ProbeOutcome::Rejected,
        _ => ProbeOutcome::Served,
    }
}

pub(super) fn outcome_from_grpc_result(result: Result<(), Status>) -> ProbeOutcome {
    result.map_or_else(|status| outcome_from_reason(&error_reason(&status)), |()| ProbeOutcome::Served)
}

pub(super) fn outcome_from_redis_reply(reply: Option<String>) -> ProbeOutcome {
    match reply {
        Some(reply) if reply.starts_with("NOPERM") => ProbeOutcome::Denied,
        Some(reply) if reply.starts_with("TRYAGAIN") && reply.contains("TOO_MANY_CALLS") => {
            ProbeOutcome::Throttled
        }
        Some(reply) if !reply.starts_with("NOAUTH") && !reply.contains("max number of clients") => {
            ProbeOutcome::Served
        }
        _ => ProbeOutcome::Rejected,
    }
}

fn outcome_from_http_response(response: &str) -> ProbeOutcome {
    match response.get(9..12) {
        Some("200") => ProbeOutcome::Served,
        Some("400") if response.contains("unauthorized_client") => ProbeOutcome::Denied,
        Some("503") if response.contains("TOO_MANY_CALLS") => ProbeOutcome::Throttled,
        Some("401") | None => ProbeOutcome::Rejected,
        _ => panic!("{response}"),
    }
}

fn outcome_from_http_port_response(response: Option<hyper::Response<String>>) -> ProbeOutcome {
    let Some(response) = response else { return ProbeOutcome::Rejected };
    match (response.status().as_u16(), response_reason(&response)) {
        (200, "") => ProbeOutcome::Served,
        (403, "NOT_GRANTED") => ProbeOutcome::Denied,
        (429, "TOO_MANY_CALLS") => ProbeOutcome::Throttled,
        (401 | 403, "BAD_API_KEY") => ProbeOutcome::Rejected,
        (400, _) if response.body().contains("signed by a key of the provider") => ProbeOutcome::Rejected,
        _ => panic!("{response:?}"),
    }
}
