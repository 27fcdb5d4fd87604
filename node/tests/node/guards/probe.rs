//! Test clients for all access paths, behind one common interface.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sojourn_node::env::Environment;
use sojourn_node::security::{NodeTls, PeerIdentity, TlsFiles};
use sojourn_node::transport::{PeerChannels, PeerExpectation, PeerRoutes, TlsChannels, TransportLimits};
use sojourn_proto::feed::v1 as feed;
use sojourn_proto::feed::v1::feed_service_client::FeedServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::lab::{ADMIN, Lab, OWN, PASSWORD};
use super::table::Path;
use crate::access::{call, reason};
use crate::redis::Redis;
use crate::support::Authority;
use crate::support::daemon::send;

type PipelineStream = (mpsc::UnboundedSender<pb::PipelineRequest>, Streaming<pb::PipelineResponse>);
type Page = Lines<BufReader<TcpStream>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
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
    /// A wrong password, or a certificate from another CA.
    Wrong,
}

/// A test client that uses one access path, with a single connection or login.
pub(super) struct Probe<'a> {
    lab: &'a Lab,
    pub(super) path: Path,
    state: State,
}

enum State {
    Grpc(Channel),
    Pipeline(Channel, Option<PipelineStream>),
    Feed(Channel, Option<Streaming<feed::WatchEvents>>),
    /// A node-to-node channel, with its TLS configuration and the files to reload it from.
    Link(Channel, NodeTls, TlsFiles),
    /// A Redis connection, and whether it has subscribed to messages.
    Redis(Redis, bool),
    /// The password that is sent with each HTTP request.
    Http(&'static str),
    /// The console's login cookie, and its event stream once opened.
    Console(String, Option<Page>),
}

impl<'a> Probe<'a> {
    pub(super) async fn open(lab: &'a Lab, path: Path, credentials: Credentials) -> Self {
        let password = if credentials == Credentials::Valid { PASSWORD } else { "a wrong password" };
        let state = match path {
            Path::Redis | Path::Script | Path::PubSub => {
                let mut redis = Redis::connect(&lab.redis).await;
                redis.call(&["AUTH", &path.user(), password]).await;
                State::Redis(redis, false)
            }
            Path::Http => State::Http(password),
            Path::Console => {
                let response = post_to_console(lab, "login", "", &format!("{{\"password\":\"{password}\"}}"));
                let cookie = response.split_once("set-cookie: ").and_then(|(_, rest)| rest.split_once(';'));
                State::Console(cookie.unwrap_or_default().0.to_owned(), None)
            }
            _ => {
                let files = tls_files(lab, path, credentials);
                let tls = load(&files, path);
                let channels = TlsChannels::new(
                    Environment::real(),
                    tls.clone(),
                    TransportLimits::default(),
                    PeerRoutes::new(),
                );
                let channel = channels.channel(lab.daemon.world.address(0), PeerExpectation::AnyNode);
                match path {
                    Path::Grpc => State::Grpc(channel),
                    Path::Pipeline => State::Pipeline(channel, None),
                    Path::Feed => State::Feed(channel, None),
                    _ => State::Link(channel, tls, files),
                }
            }
        };
        Self { lab, path, state }
    }

    /// Reloads the TLS files of a node-to-node probe, as a node does on SIGHUP. Does nothing for other
    /// probes.
    pub(super) fn reload(&self) {
        if let State::Link(_, tls, files) = &self.state {
            tls.renew(&load(files, self.path));
        }
    }

    /// Sends one request for `namespace` and classifies the response.
    pub(super) async fn request(&mut self, namespace: &str) -> Outcome {
        let database = if namespace == OWN { "0" } else { "1" };
        match &mut self.state {
            State::Grpc(channel) => {
                of_status(call(channel, "/sojourn.session.v1.SessionService/Create", namespace).await)
            }
            State::Feed(channel, _) => {
                of_status(call(channel, "/sojourn.feed.v1.FeedService/Watch", namespace).await)
            }
            State::Link(channel, ..) => {
                of_status(call(channel, "/sojourn.cluster.v1.ClusterService/GetLayout", "").await)
            }
            State::Pipeline(channel, stream) => create_on_pipeline(channel, stream, namespace)
                .await
                .unwrap_or_else(|status| of_status(Err(status))),
            State::Redis(redis, _) if self.path == Path::PubSub => {
                of_reply(redis.call(&["PUBLISH", &format!("__keyevent@{database}__:del"), "forged"]).await)
            }
            State::Redis(redis, _) => {
                redis.call(&["SELECT", database]).await;
                let script: &[&str] = &["EVAL", "return redis.pcall('SET', KEYS[1], 1)", "1", "key"];
                of_reply(
                    redis.call(if self.path == Path::Script { script } else { &["SET", "key", "1"] }).await,
                )
            }
            State::Http(password) => of_response(&post_revoke(
                self.lab,
                password,
                "",
                &format!("token=unknown&namespace={namespace}"),
            )),
            State::Console(cookie, _) => {
                let headers = format!("cookie: {cookie}\r\n");
                of_response(&post_to_console(self.lab, "log-filter", &headers, "{\"log_filter\":\"\"}"))
            }
        }
    }

    /// Returns whether the node still serves this probe. Streaming paths open their stream on the first call
    /// and never reopen it.
    pub(super) async fn is_served(&mut self) -> bool {
        match &mut self.state {
            State::Feed(channel, stream) => {
                if stream.is_none() {
                    let request = feed::WatchRequest { namespace: OWN.into(), ..Default::default() };
                    let Ok(opened) = FeedServiceClient::new(channel.clone()).watch(request).await else {
                        return false;
                    };
                    stream.insert(opened.into_inner()).message().await.unwrap();
                }
                let create = pb::CreateRequest { namespace: OWN.into(), ..Default::default() };
                self.lab.node.sessions().create(create).await.unwrap();
                while let Ok(Some(message)) = stream.as_mut().unwrap().message().await {
                    if !message.events.is_empty() {
                        return true;
                    }
                }
                false
            }
            State::Redis(redis, has_subscribed) if self.path == Path::PubSub => {
                if !std::mem::replace(has_subscribed, true) {
                    redis.call(&["PSUBSCRIBE", "*"]).await;
                }
                self.lab.redis_as(ADMIN).await.ask("PUBLISH news hello").await != "0"
                    && redis.try_reply().await == Some("pmessage * news hello".into())
            }
            State::Console(cookie, page) => {
                if page.is_none() {
                    *page = Some(open_page(self.lab, cookie).await);
                }
                next_event(page.as_mut().unwrap()).await
            }
            _ => self.request(OWN).await == Outcome::Served,
        }
    }
}

fn tls_files(lab: &Lab, path: Path, credentials: Credentials) -> TlsFiles {
    let own = lab.certificate(path);
    let other = Authority::new(&lab.file("other-ca")).issue("peer", &[&path.uri()]);
    match (path, credentials) {
        (Path::OutboundLink, Credentials::Valid) => {
            // Only the dialer's check counts here, so its own certificate must not be on the CRL.
            let files = lab.daemon.world.authority().issue("dialer", &[&path.uri()]);
            TlsFiles { crl_file: Some(lab.file("crl")), ..files }
        }
        (Path::OutboundLink, Credentials::Wrong) => TlsFiles { ca_file: other.ca_file, ..own },
        (_, Credentials::Valid) => own,
        (_, Credentials::Wrong) => TlsFiles { ca_file: own.ca_file, ..other },
    }
}

fn load(files: &TlsFiles, path: Path) -> NodeTls {
    let identity = match path {
        Path::InboundLink | Path::OutboundLink => {
            PeerIdentity::Node { name: path.user(), region: "us".into() }
        }
        _ => PeerIdentity::Client { name: path.user() },
    };
    NodeTls::load(files, "dev", &identity, Environment::real().clock).unwrap()
}

async fn create_on_pipeline(
    channel: &Channel,
    stream: &mut Option<PipelineStream>,
    namespace: &str,
) -> Result<Outcome, Status> {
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
        Some(pb::pipeline_reply::Reply::Error(error)) => of_reason(&error.reason),
        Some(_) => Outcome::Served,
        None => Outcome::Rejected,
    })
}

pub(super) fn post_revoke(lab: &Lab, password: &str, headers: &str, form: &str) -> String {
    let basic = STANDARD.encode(format!("{}:{password}", Path::Http.user()));
    let head = format!(
        "POST /revoke HTTP/1.1\r\ncontent-type: application/x-www-form-urlencoded\r\nauthorization: Basic {basic}\r\n{headers}"
    );
    send(&lab.http, &head, form).unwrap_or_default()
}

pub(super) fn post_to_console(lab: &Lab, action: &str, headers: &str, body: &str) -> String {
    let head = format!("POST /console/{action} HTTP/1.1\r\ncontent-type: application/json\r\n{headers}");
    send(&lab.http, &head, body).unwrap_or_default()
}

/// Opens the server-sent event stream that the console page subscribes to.
pub(super) async fn open_page(lab: &Lab, cookie: &str) -> Page {
    let mut stream = TcpStream::connect(&lab.http).await.unwrap();
    let request = format!(
        "GET /console/events HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncookie: {cookie}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    BufReader::new(stream).lines()
}

pub(super) async fn next_event(page: &mut Page) -> bool {
    while let Ok(Some(line)) = page.next_line().await {
        if line.starts_with("data: ") {
            return true;
        }
    }
    false
}

fn of_reason(reason: &str) -> Outcome {
    match reason {
        "NOT_GRANTED" => Outcome::Denied,
        "TOO_MANY_CALLS" => Outcome::Throttled,
        // An error without a reason is a transport failure.
        "" => Outcome::Rejected,
        _ => Outcome::Served,
    }
}

pub(super) fn of_status(result: Result<(), Status>) -> Outcome {
    result.map_or_else(|status| of_reason(&reason(&status)), |()| Outcome::Served)
}

pub(super) fn of_reply(reply: Option<String>) -> Outcome {
    match reply {
        Some(reply) if reply.starts_with("NOPERM") => Outcome::Denied,
        Some(reply) if reply.starts_with("TRYAGAIN") && reply.contains("TOO_MANY_CALLS") => {
            Outcome::Throttled
        }
        Some(reply) if !reply.starts_with("NOAUTH") && !reply.contains("max number of clients") => {
            Outcome::Served
        }
        _ => Outcome::Rejected,
    }
}

fn of_response(response: &str) -> Outcome {
    match response.get(9..12) {
        Some("200") => Outcome::Served,
        Some("400") if response.contains("unauthorized_client") => Outcome::Denied,
        Some("503") if response.contains("TOO_MANY_CALLS") => Outcome::Throttled,
        Some("401") | None => Outcome::Rejected,
        _ => panic!("{response}"),
    }
}
