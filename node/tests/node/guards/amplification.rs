//! Tests that small inputs cannot make a node hold much memory, and that the largest valid requests work.

use std::convert::Infallible;

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::HeaderValue;
use hyper::{Request, Response};
use prost::Message;
use serde_json::{Map, Value, json};
use sojourn_node::env::Environment;
use sojourn_node::security::{NodeTls, PeerIdentity};
use sojourn_node::transport::{
    ExpectedPeerIdentity, PeerAddressOverrides, PeerChannels, TlsChannels, TransportLimits,
};
use sojourn_proto::session::v1 as pb;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;

use super::fixture::{OWN_NAMESPACE, SecuredNode, default_grants};
use super::table::AccessPath;
use crate::support::RedisClient;
use crate::support::http_port::{HttpConnection, api_key, response_reason};
use crate::support::nodes::{WAIT_TIMEOUT, wait_until, wait_up_to};

const UPDATE: &str = "/sojourn.session.v1.SessionService/Update";
const PIPELINE: &str = "/sojourn.session.v1.SessionService/Pipeline";
const CLIENT_EVICTION: &str = "exceeded the buffer limit (transport.client_buffer_bytes_max)";
const ANONYMOUS_EVICTION: &str = "exceeded the buffer limit (before authentication)";
const GRPC_PATHS: [AccessPath; 2] = [AccessPath::Grpc, AccessPath::KeyGrpc];

fn http_port_endpoint(fixture: &SecuredNode) -> Endpoint {
    Endpoint::try_from(format!("http://{}", fixture.api_address)).unwrap()
}

fn connect(fixture: &SecuredNode, path: AccessPath) -> Channel {
    let cluster = &fixture.daemon.cluster;
    match path {
        AccessPath::KeyGrpc => http_port_endpoint(fixture).connect_lazy(),
        AccessPath::InboundLink => {
            let env = Environment::real();
            let identity = PeerIdentity::Node { name: path.user_name(), region: "us".into() };
            let tls = NodeTls::load(&fixture.issue_certificate(path), "dev", &identity, env.clock.clone());
            TlsChannels::new(env, tls.unwrap(), TransportLimits::default(), PeerAddressOverrides::new())
                .channel(cluster.listen_address(0), ExpectedPeerIdentity::AnyNode)
        }
        _ => cluster.channel_as_client(0, &path.user_name()),
    }
}

/// Builds a gRPC request whose body starts with `bytes`, and ends there only if `is_finished`.
fn grpc_request(method: &str, bytes: Vec<u8>, is_finished: bool) -> Request<Body> {
    let data = (!bytes.is_empty()).then(|| Ok::<_, Infallible>(Frame::data(Bytes::from(bytes))));
    let frames = stream::iter(data).chain(stream::pending().take((!is_finished).into()));
    let request = Request::post(method).header("content-type", "application/grpc");
    request.header("sojourn-api-key", api_key("keygrpc")).body(Body::new(StreamBody::new(frames))).unwrap()
}

pub(super) fn with_grpc_prefix(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

fn encode_field(number: u32, content: Vec<u8>) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::bytes::encode(number, &content, &mut field);
    field
}

fn empty_entries(number: u32, count: usize) -> Vec<u8> {
    encode_field(number, Vec::new()).repeat(count)
}

/// Sends `count` concurrent requests on each of `connections`, and waits until the node evicts one.
async fn assert_evicted(
    path: AccessPath,
    connections: usize,
    count: usize,
    request: impl Fn() -> Request<Body>,
) {
    let fixture = SecuredNode::start(&default_grants()).await;
    let mut responses = tokio::task::JoinSet::new();
    for channel in (0..connections).map(|_| connect(&fixture, path)) {
        (0..count).for_each(|_| _ = responses.spawn(channel.clone().oneshot(request())));
    }
    // Sending the requests takes seconds of CPU time, which a busy machine stretches to minutes.
    let is_evicted = async || fixture.read_log().contains(CLIENT_EVICTION);
    wait_up_to(10 * WAIT_TIMEOUT, &format!("{path:?} is evicted"), is_evicted).await;
    fixture.node.create_session().await;
}

/// Sends 1,000 requests on each of four connections, whose windows are too small for a whole response.
async fn leave_responses_unread(fixture: &SecuredNode, key: &str) -> Vec<Response<Body>> {
    let mut responses = Vec::new();
    for _ in 0..4 {
        let channel = http_port_endpoint(fixture).initial_stream_window_size(64).connect_lazy();
        let request = || Request::post(UPDATE).header("sojourn-api-key", key).body(Body::empty()).unwrap();
        let sent = join_all((0..1_000).map(|_| channel.clone().oneshot(request()))).await;
        responses.extend(sent.into_iter().flatten());
    }
    responses
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_without_a_key_evict_only_connections_without_a_key() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let with_key = leave_responses_unread(&fixture, &api_key("connect")).await;
    let _without_key = leave_responses_unread(&fixture, "wrong").await;
    wait_until("evicted", async || fixture.read_log().contains(ANONYMOUS_EVICTION)).await;
    let bodies = join_all(with_key.into_iter().map(|response| response.into_body().collect())).await;
    assert_eq!(bodies.iter().flatten().count(), 4_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn open_streams_and_their_headers_count_toward_the_buffer_limit() {
    let request = || {
        let mut request = grpc_request(UPDATE, Vec::new(), false);
        (0..400).for_each(|_| _ = request.headers_mut().append("a", HeaderValue::from_static("1")));
        request
    };
    for path in GRPC_PATHS {
        assert_evicted(path, 5, 1_000, request).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn declared_message_lengths_count_toward_the_buffer_limit() {
    for path in GRPC_PATHS {
        assert_evicted(path, 1, 40, || grpc_request(UPDATE, vec![0, 0, 0x40, 0, 0], false)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn decoded_messages_count_toward_the_buffer_limit() {
    let message = with_grpc_prefix(&encode_field(3, empty_entries(4, 200_000)));
    for path in GRPC_PATHS {
        assert_evicted(path, 1, 12, || grpc_request(UPDATE, message.clone(), false)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_messages_with_too_many_entries_are_rejected() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let sets = encode_field(3, empty_entries(4, 400_000));
    let calls = empty_entries(1, 400_000);
    for (path, method, message) in [
        (AccessPath::Grpc, UPDATE, &sets),
        (AccessPath::KeyGrpc, UPDATE, &sets),
        (AccessPath::Grpc, PIPELINE, &calls),
        (AccessPath::KeyGrpc, PIPELINE, &calls),
        (AccessPath::Grpc, "/sojourn.export.v1.ExportService/Import", &empty_entries(4, 400_000)),
        (AccessPath::Grpc, "/sojourn.feed.v1.FeedService/Watch", &encode_field(6, vec![0; 4_000_000])),
        (
            AccessPath::InboundLink,
            "/sojourn.replication.v1.ReplicationService/Broadcast",
            &empty_entries(2, 2_000_000),
        ),
    ] {
        let request = grpc_request(method, with_grpc_prefix(message), true);
        let (head, body) = connect(&fixture, path).oneshot(request).await.unwrap().into_parts();
        let status = match head.headers.contains_key("grpc-status") {
            true => head.headers,
            false => body.collect().await.unwrap().trailers().unwrap().clone(),
        };
        assert!(
            status.get("sojourn-reason").is_some_and(|it| it == "LIMIT_EXCEEDED"),
            "{path:?} {method}: {status:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_bodies_with_too_many_entries_are_rejected() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let mut connection = HttpConnection::open(&fixture.api_address).await;
    for (content_type, body) in [
        ("application/json", json!({ "expectedHere": vec![json!({}); 40_000] }).to_string()),
        ("application/json", json!({ "changes": { "removeAttributes": vec![""; 400_001] } }).to_string()),
        ("application/proto", String::from_utf8(empty_entries(7, 400_000)).unwrap()),
    ] {
        let headers = [("content-type", content_type), ("sojourn-api-key", &api_key("connect"))];
        let response = connection.post(UPDATE, &headers, body).await.unwrap();
        assert_eq!(response_reason(&response), "LIMIT_EXCEEDED", "{response:?}");
        assert_eq!(response.headers()["content-length"], response.body().len().to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn largest_sessions_and_batches_are_served() {
    let limits = "pipeline_calls_max = 65536\n[session]\nsession_bytes_max = 1048576\n\
                  attributes_max = 16384\ncounters_max = 16384\nsets_max = 16384";
    let fixture = SecuredNode::start_customized(&default_grants(), limits, "true").await;
    let names = || (0..16_384).map(|name| name.to_string());
    let map_of = |value: Value| names().map(|name| (name, value.clone())).collect::<Map<_, _>>();
    let mut connection = HttpConnection::open(&fixture.api_address).await;
    for changes in [
        json!({ "setAttributes": map_of(json!({ "text": "x" })) }),
        json!({ "addCounters": map_of(json!(1)) }),
        json!({ "changeSets": names().map(|name| json!({ "name": name, "add": ["AA=="] })).collect::<Value>() }),
    ] {
        let body = json!({ "namespace": OWN_NAMESPACE, "changes": changes });
        let response = connection.call(&api_key("connect"), "session.v1.SessionService/Create", &body).await;
        assert_eq!(response_reason(&response.unwrap()), "");
    }
    let session_id = fixture.node.create_session().await.session_id;
    let get = pb::GetRequest { namespace: "shop".into(), session_id, options: None };
    let call = pb::PipelineCall { call: Some(pb::pipeline_call::Call::Get(get)), ..Default::default() };
    let count = (4 << 20) / (call.encoded_len() + 2);
    let batch = stream::iter([pb::PipelineRequest { calls: vec![call; count] }]);
    let responses = fixture.node.session_client().pipeline(batch).await.unwrap().into_inner();
    assert_eq!(responses.flat_map(|response| stream::iter(response.unwrap().replies)).count().await, count);
}

#[tokio::test(flavor = "multi_thread")]
async fn inline_redis_commands_are_limited_before_authentication() {
    let fixture = SecuredNode::start(&default_grants()).await;
    for arguments in [" a".repeat(10), format!(" {}", "a".repeat(16 << 10))] {
        let mut redis = RedisClient::connect(&fixture.redis_address).await;
        let reply = redis.run_inline(&format!("MGET{arguments}")).await;
        assert!(reply.starts_with("ERR Protocol error"), "{reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_replies_apply_backpressure_between_commands_that_wait_for_them() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let mut redis = fixture.connect_redis_as("redis").await;
    redis.run_command(&["SET", "k", &"x".repeat(1_000_000)]).await;
    // `DBSIZE` waits for the previous reply. If all replies were queued first, they would exceed the buffer limit.
    let commands = (0..30).flat_map(|_| ["MGET k k k k k".to_owned(), "DBSIZE".to_owned()]);
    let replies = redis.run_pipelined(&commands.collect::<Vec<_>>()).await;
    assert!(replies.iter().step_by(2).all(|reply| reply.len() > 5_000_000));
}
