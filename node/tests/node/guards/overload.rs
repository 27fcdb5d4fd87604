//! Tests that no client can overload a node. The node runs under a resource limit, and another client's
//! requests must keep succeeding.

use std::cell::Cell;

use futures::future::join_all;
use futures::{StreamExt, stream};
use prost::Message;
use rustix::process::Signal;
use serde_json::json;
use sojourn_proto::session::v1 as pb;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::service::interceptor::InterceptedService;

use super::fixture::{ADMIN_USER, OWN_NAMESPACE, PASSWORD, SecuredNode, default_grants};
use super::probe::{
    Credentials, Probe, ProbeOutcome, open_console_events, post_revoke, post_to_console,
    wait_for_console_event,
};
use super::table::{AccessPath, Guard};
use crate::access::RawBytesCodec;
use crate::support::daemon::http_get;
use crate::support::http_port::{AddApiKey, HttpConnection, api_key, channel_with_api_key, response_reason};
use crate::support::nodes::{set_attribute_request, text_value, wait_until};

/// A shell command that limits the node to 1.5 GiB of address space.
const MEMORY_LIMIT_COMMAND: &str = "ulimit -v 1572864";
const EVICTION_LOG_MESSAGE: &str = "closed a client connection that exceeded the buffer limit";
const BACKTRACKING_SCRIPT: &str = "('a'):rep(60):find(('a*'):rep(12) .. 'b')";
const TIMEOUT_ERROR_TEXT: &str = "may run for at most";

/// Runs `overload` while a well-behaved bystander client reads, writes and runs scripts. `overload` receives
/// the number of rounds that the bystander has completed.
async fn run_with_bystander_client(fixture: &SecuredNode, overload: impl AsyncFnOnce(&Cell<u64>)) {
    let rounds = Cell::new(0);
    let is_over = Cell::new(false);
    let bystander = async {
        let mut redis = fixture.connect_redis_as(ADMIN_USER).await;
        // The last round starts after the overload has ended.
        let mut is_last = false;
        while !is_last {
            is_last = is_over.get();
            redis
                .assert_replies(&[
                    ("SET own 1", "OK"),
                    ("EVAL \"return redis.call('GET', 'own')\" 1 own", "1"),
                ])
                .await;
            fixture.node.create_session().await;
            assert!(
                http_get(&fixture.http_address, "/readyz")
                    .is_some_and(|response| response.starts_with("HTTP/1.1 200"))
            );
            rounds.set(rounds.get() + 1);
        }
    };
    let overload = async {
        overload(&rounds).await;
        is_over.set(true);
    };
    tokio::join!(bystander, overload);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_path_lets_a_client_exhaust_the_memory() {
    for path in Guard::MemoryExhaustion.applicable_paths() {
        let fixture = SecuredNode::start_customized(&default_grants(), "", MEMORY_LIMIT_COMMAND).await;
        let padding = "x".repeat(40_000);
        run_with_bystander_client(&fixture, async |rounds| match path {
            AccessPath::Grpc | AccessPath::KeyGrpc => leave_responses_unread(&fixture, path).await,
            AccessPath::Pipeline | AccessPath::KeyPipeline => keep_large_streams_open(&fixture, path).await,
            AccessPath::Connect => send_large_json_bodies(&fixture).await,
            AccessPath::Gateway => {
                let mut connection = HttpConnection::open(&fixture.api_address).await;
                let response =
                    connection.check_cookie(&api_key("gateway"), OWN_NAMESPACE, &padding.repeat(4)).await;
                assert!(response.is_none_or(|response| response.status() == 431));
            }
            AccessPath::OidcLogout => {
                let token = fixture.provider.logout_token(json!({ "sub": "ada", "padding": padding }));
                let mut connection = HttpConnection::open(&fixture.api_address).await;
                let response = connection.send_logout_token(OWN_NAMESPACE, &token).await.unwrap();
                assert_eq!(response_reason(&response), "LIMIT_EXCEEDED");
            }
            AccessPath::Redis => request_large_replies(&fixture).await,
            AccessPath::Script => run_hostile_scripts(&fixture, rounds).await,
            AccessPath::PubSub => stall_a_subscriber(&fixture).await,
            AccessPath::Http => {
                let form = format!("token=unknown&padding={padding}");
                assert!(!post_revoke(&fixture, PASSWORD, "", &form).starts_with("HTTP/1.1 200"));
            }
            _ => {
                let body = format!("{{\"password\":\"{PASSWORD}\",\"padding\":\"{padding}\"}}");
                assert!(!post_to_console(&fixture, "login", "", &body).starts_with("HTTP/1.1 204"));
            }
        })
        .await;
    }
}

/// Opens streams that send one large message each, until the node closes the connection.
async fn open_streams_until_evicted(
    fixture: &SecuredNode,
    path: AccessPath,
    method: &'static str,
    message: Vec<u8>,
) {
    let is_pipeline = matches!(path, AccessPath::Pipeline | AccessPath::KeyPipeline);
    let mut grpc = Grpc::new(if path.uses_http_port() {
        channel_with_api_key(&fixture.api_address, &api_key(&path.user_name()))
    } else {
        InterceptedService::new(
            fixture.daemon.cluster.channel_as_client(0, &path.user_name()),
            AddApiKey(None),
        )
    });
    let mut streams = Vec::new();
    while !fixture.read_log().contains(EVICTION_LOG_MESSAGE) {
        assert!(streams.len() < 100, "{path:?} must be limited");
        let messages = stream::iter([message.clone()]).chain(stream::pending().take(is_pipeline.into()));
        grpc.ready().await.unwrap();
        let mut stream = grpc
            .streaming(tonic::Request::new(messages), PathAndQuery::from_static(method), RawBytesCodec)
            .await;
        if is_pipeline && let Ok(stream) = &mut stream {
            let _ = stream.get_mut().message().await;
        }
        streams.push(stream);
    }
    // Pick a stream that was opened after the flow-control window filled up, so that its response is still
    // pending.
    let mut unread = streams.swap_remove(20).unwrap().into_inner();
    wait_until("the connection is closed", async || unread.message().await.is_err()).await;
}

async fn leave_responses_unread(fixture: &SecuredNode, path: AccessPath) {
    let create = pb::CreateRequest { namespace: OWN_NAMESPACE.into(), ..Default::default() };
    let id = fixture.node.session_client().create(create).await.unwrap().into_inner().session_id;
    let update = pb::UpdateRequest {
        namespace: OWN_NAMESPACE.into(),
        ..set_attribute_request(&id, "value", text_value(&"x".repeat(60_000)))
    };
    fixture.node.update_session(update).await.unwrap();
    let batch =
        pb::BatchGetRequest { namespace: OWN_NAMESPACE.into(), session_ids: vec![id; 60], options: None };
    open_streams_until_evicted(
        fixture,
        path,
        "/sojourn.session.v1.SessionService/BatchGet",
        batch.encode_to_vec(),
    )
    .await;
}

async fn keep_large_streams_open(fixture: &SecuredNode, path: AccessPath) {
    let call = pb::PipelineCall { traceparent: "x".repeat(3 << 20), ..Default::default() };
    let message = pb::PipelineRequest { calls: vec![call] }.encode_to_vec();
    open_streams_until_evicted(fixture, path, "/sojourn.session.v1.SessionService/Pipeline", message).await;
}

async fn send_large_json_bodies(fixture: &SecuredNode) {
    let key = api_key("connect");
    for ids in [json!(["x".repeat(5 << 20)]), json!(vec![""; 1 << 20])] {
        let body = json!({ "namespace": OWN_NAMESPACE, "sessionIds": ids });
        let mut connection = HttpConnection::open(&fixture.api_address).await;
        let response = connection.call(&key, "session.v1.SessionService/BatchGet", &body).await.unwrap();
        assert_eq!(response_reason(&response), "LIMIT_EXCEEDED");
    }
    let incomplete_request = format!(
        "POST /sojourn.session.v1.SessionService/Create HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {key}\r\n\
         content-type: application/json\r\ncontent-length: 4000000\r\n\r\n{}",
        " ".repeat(3_999_999)
    );
    let mut stalled = Vec::new();
    while !fixture.read_log().contains(EVICTION_LOG_MESSAGE) {
        assert!(stalled.len() < 150, "incomplete requests must be limited");
        let mut stream = TcpStream::connect(&fixture.api_address).await.unwrap();
        let _ = stream.write_all(incomplete_request.as_bytes()).await;
        stalled.push(stream);
    }
}

async fn request_large_replies(fixture: &SecuredNode) {
    let mut redis = fixture.connect_redis_as("redis").await;
    let json = format!("{{\"a\":[{}1]}}", "1,".repeat(4_000_000));
    assert!(redis.run_command(&["SET", "sess:large", &json]).await.unwrap().contains("LIMIT_EXCEEDED"));
    assert_eq!(redis.run_command(&["SET", "k", &"x".repeat(1_000_000)]).await.unwrap(), "OK");
    let mget = |keys: usize| format!("MGET{}", " k".repeat(keys));
    assert!(redis.run_inline(&mget(2_000)).await.contains("a reply may have at most"));
    let growing = (0..2_000).map(|key| format!("SETRANGE new{key} 999999 x")).collect();
    for commands in [vec![mget(50); 40], growing] {
        redis.run_inline("MULTI").await;
        redis.run_pipelined(&commands).await;
        let reply = redis.run_inline("EXEC").await;
        assert!(reply.contains("may have at most") || reply.contains(TIMEOUT_ERROR_TEXT), "{reply:.200}");
    }
    redis.assert_replies(&[("EXISTS new0", "0")]).await;

    // Each of these connections stays within its own limits.
    let mut stalled = Vec::new();
    for _ in 0..40 {
        let mut reader = fixture.connect_redis_as("redis").await;
        reader.send_command(&mget(50).split(' ').collect::<Vec<_>>()).await;
        reader.wait_until_readable().await;
        stalled.push(reader);
    }
    let mut served = 0;
    for mut reader in stalled {
        served += usize::from(reader.try_read_reply().await.is_some_and(|reply| !reply.starts_with("OOM")));
    }
    assert!((1..=5).contains(&served) && fixture.read_log().contains(EVICTION_LOG_MESSAGE), "{served}");
}

async fn run_hostile_scripts(fixture: &SecuredNode, rounds: &Cell<u64>) {
    let large = "local s = ('x'):rep(2^20) s = s .. s s = s .. s";
    let mut redis = fixture.connect_redis_as("script").await;
    for (script, error) in [
        ("local t = {} for i = 1, 4 do t[i] = t end return t".to_owned(), "stack limit"),
        (format!("{large} local t = {{}} for i = 1, 400 do t[i] = s end return t"), "reply is larger"),
        (format!("{large} for i = 1, 1000 do redis.pcall('GET', s) end"), "may have at most"),
        ("local function f() while true do end end xpcall(f, f)".to_owned(), "instructions"),
        ("local s = 'x' while true do s = s .. s end".to_owned(), "memory"),
        (format!("{large} local t = s .. 'y' while s < t do end"), TIMEOUT_ERROR_TEXT),
    ] {
        let reply = redis
            .run_command(&["EVAL", &format!("redis.call('SET', 'key', 1) {script}"), "1", "key"])
            .await
            .unwrap();
        // On a slow machine the time limit comes first.
        assert!(
            reply.starts_with("ERR") && (reply.contains(error) || reply.contains(TIMEOUT_ERROR_TEXT)),
            "{script}: {reply:.200}"
        );
    }
    redis.assert_replies(&[("EXISTS key", "0"), ("EVAL \"return #(''):rep(2^31 - 1)\" 0", "0")]).await;
    assert!(
        redis.run_inline("EVAL \"('a'):rep(3e5):find(('a?'):rep(3e5))\" 0").await.contains("too complex")
    );

    // Run more slow scripts than the node has worker threads, and more than one user may run concurrently.
    let mut clients = join_all((0..6).map(|_| fixture.connect_redis_as("script"))).await;
    let before = rounds.get();
    for reply in
        join_all(clients.iter_mut().map(|client| client.run_command(&["EVAL", BACKTRACKING_SCRIPT, "0"])))
            .await
    {
        assert!(reply.as_ref().unwrap().contains(TIMEOUT_ERROR_TEXT), "{reply:?}");
    }
    assert!(rounds.get() > before + 3, "scripts must not block other clients");
}

async fn stall_a_subscriber(fixture: &SecuredNode) {
    let mut subscriber = fixture.connect_redis_as("pubsub").await;
    subscriber.run_inline("SUBSCRIBE news").await;
    let mut publisher = fixture.connect_redis_as("pubsub").await;
    let message = "x".repeat(3_900_000);
    let mut sent = 0;
    while publisher.run_command(&["PUBLISH", "news", &message]).await.unwrap() == "1" {
        sent += 1;
    }
    assert!((10..60).contains(&sent) && fixture.read_log().contains(EVICTION_LOG_MESSAGE), "{sent}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_while_scripts_are_running() {
    let mut fixture = SecuredNode::start(&default_grants()).await;
    let mut redis = fixture.connect_redis_as("script").await;
    for _ in 0..100 {
        redis.send_command(&["EVAL", BACKTRACKING_SCRIPT, "0"]).await;
    }
    fixture.node.create_session().await;
    fixture.process.send_signal(Signal::TERM);
    wait_until("stopped", async || {
        fixture.process.0.try_wait().unwrap().is_some_and(|status| status.success())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_sockets_neither_block_clients_nor_exhaust_file_descriptors() {
    const OPEN_FILES_MAX: usize = 200;
    let fixture =
        SecuredNode::start_customized(&default_grants(), "", &format!("ulimit -n {OPEN_FILES_MAX}")).await;
    let grpc = fixture.daemon.cluster.listen_address(0);
    let address_of = |path: &AccessPath| match path {
        AccessPath::Redis | AccessPath::Script | AccessPath::PubSub => &fixture.redis_address,
        AccessPath::Http | AccessPath::Console => &fixture.http_address,
        _ if path.uses_http_port() => &fixture.api_address,
        _ => grpc,
    };
    for address in [grpc, &fixture.redis_address, &fixture.http_address, &fixture.api_address] {
        let mut idle = Vec::new();
        for _ in 0..OPEN_FILES_MAX + 20 {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        for path in
            Guard::IdleSockets.applicable_paths().into_iter().filter(|path| address_of(path) == address)
        {
            let is_served = async || {
                Probe::open(&fixture, path, Credentials::Valid).await.send_request(OWN_NAMESPACE).await
                    == ProbeOutcome::Served
            };
            wait_until(&format!("{path:?} is served"), is_served).await;
        }
        let durable = pb::WriteOptions { durability: pb::Durability::Synced.into(), ..Default::default() };
        let create = pb::CreateRequest {
            namespace: OWN_NAMESPACE.into(),
            options: Some(durable),
            ..Default::default()
        };
        fixture.node.session_client().create(create).await.unwrap();
        assert!(!fixture.read_log().contains("Too many open files"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_viewers_do_not_lock_anyone_out_of_the_console() {
    let fixture = SecuredNode::start_customized("", "", "true").await;
    let mut operator = Probe::open(&fixture, AccessPath::Console, Credentials::Valid).await;
    assert!(operator.is_served().await);
    let mut pages = Vec::new();
    for _ in 0..33 {
        let mut page = open_console_events(&fixture, "").await;
        assert!(wait_for_console_event(&mut page).await);
        pages.push(page);
    }
    wait_until("the oldest page's event stream is closed", async || {
        !wait_for_console_event(&mut pages[0]).await
    })
    .await;
    assert!(operator.is_served().await);
}
