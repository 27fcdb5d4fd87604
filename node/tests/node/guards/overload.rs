//! Tests that no client can overload a node. The node runs under a resource limit, and another client's
//! requests must keep succeeding.

use std::cell::Cell;

use futures::future::join_all;
use futures::{StreamExt, stream};
use prost::Message;
use sojourn_proto::session::v1 as pb;
use tokio::net::TcpStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;

use super::lab::{ADMIN, Lab, OWN, PASSWORD, usual_grants};
use super::probe::{Credentials, Outcome, Probe, next_event, open_page, post_revoke, post_to_console};
use super::table::{Guard, Path};
use crate::access::Raw;
use crate::support::daemon::ask;
use crate::support::nodes::{set, text, until};

/// A shell command that limits the node to 1.5 GiB of address space.
const MEMORY_CAP: &str = "ulimit -v 1572864";
const EVICTED: &str = "closed a client connection that exceeded the buffer limit";
const BACKTRACKING: &str = "('a'):rep(60):find(('a*'):rep(12) .. 'b')";
const TIMED_OUT: &str = "may run for at most";

/// Runs `overload` while a well-behaved bystander client reads, writes and runs scripts. `overload` receives
/// the number of rounds that the bystander has completed.
async fn beside_a_bystander(lab: &Lab, overload: impl AsyncFnOnce(&Cell<u64>)) {
    let rounds = Cell::new(0);
    let is_over = Cell::new(false);
    let bystander = async {
        let mut redis = lab.redis_as(ADMIN).await;
        // The last round starts after the overload has ended.
        let mut is_last = false;
        while !is_last {
            is_last = is_over.get();
            redis
                .assert_all(&[("SET own 1", "OK"), ("EVAL \"return redis.call('GET', 'own')\" 1 own", "1")])
                .await;
            lab.node.create().await;
            assert!(ask(&lab.http, "/readyz").is_some_and(|response| response.starts_with("HTTP/1.1 200")));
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
    for path in Guard::Memory.paths() {
        let lab = Lab::start_with(&usual_grants(), "", MEMORY_CAP).await;
        let padding = "x".repeat(40_000);
        beside_a_bystander(&lab, async |rounds| match path {
            Path::Grpc => leave_responses_unread(&lab).await,
            Path::Pipeline => keep_large_streams_open(&lab).await,
            Path::Redis => ask_for_large_replies(&lab).await,
            Path::Script => run_hostile_scripts(&lab, rounds).await,
            Path::PubSub => stall_a_subscriber(&lab).await,
            Path::Http => {
                let form = format!("token=unknown&padding={padding}");
                assert!(!post_revoke(&lab, PASSWORD, "", &form).starts_with("HTTP/1.1 200"));
            }
            _ => {
                let body = format!("{{\"password\":\"{PASSWORD}\",\"padding\":\"{padding}\"}}");
                assert!(!post_to_console(&lab, "login", "", &body).starts_with("HTTP/1.1 204"));
            }
        })
        .await;
    }
}

/// Opens streams that send one large message each, until the node closes the connection.
async fn open_streams_until_evicted(lab: &Lab, path: Path, method: &'static str, message: Vec<u8>) {
    let is_pipeline = path == Path::Pipeline;
    let mut grpc = Grpc::new(lab.daemon.world.channel_as(0, &path.user()));
    let mut streams = Vec::new();
    while !lab.log().contains(EVICTED) {
        assert!(streams.len() < 100, "{path:?} is not limited");
        let messages = stream::iter([message.clone()]).chain(stream::pending().take(is_pipeline.into()));
        grpc.ready().await.unwrap();
        let mut stream =
            grpc.streaming(tonic::Request::new(messages), PathAndQuery::from_static(method), Raw).await;
        if is_pipeline && let Ok(stream) = &mut stream {
            let _ = stream.get_mut().message().await;
        }
        streams.push(stream);
    }
    // Pick a stream that was opened after the flow-control window filled up, so that its response is still
    // pending.
    let mut unread = streams.swap_remove(20).unwrap().into_inner();
    until("the connection is closed", async || unread.message().await.is_err()).await;
}

async fn leave_responses_unread(lab: &Lab) {
    let create = pb::CreateRequest { namespace: OWN.into(), ..Default::default() };
    let id = lab.node.sessions().create(create).await.unwrap().into_inner().session_id;
    let update = pb::UpdateRequest { namespace: OWN.into(), ..set(&id, "value", text(&"x".repeat(60_000))) };
    lab.node.update(update).await.unwrap();
    let batch = pb::BatchGetRequest { namespace: OWN.into(), session_ids: vec![id; 60], options: None };
    open_streams_until_evicted(
        lab,
        Path::Grpc,
        "/sojourn.session.v1.SessionService/BatchGet",
        batch.encode_to_vec(),
    )
    .await;
}

async fn keep_large_streams_open(lab: &Lab) {
    let call = pb::PipelineCall { traceparent: "x".repeat(3 << 20), ..Default::default() };
    let message = pb::PipelineRequest { calls: vec![call] }.encode_to_vec();
    open_streams_until_evicted(lab, Path::Pipeline, "/sojourn.session.v1.SessionService/Pipeline", message)
        .await;
}

async fn ask_for_large_replies(lab: &Lab) {
    let mut redis = lab.redis_as("redis").await;
    let json = format!("{{\"a\":[{}1]}}", "1,".repeat(4_000_000));
    assert!(redis.call(&["SET", "sess:large", &json]).await.unwrap().contains("LIMIT_EXCEEDED"));
    assert_eq!(redis.call(&["SET", "k", &"x".repeat(1_000_000)]).await.unwrap(), "OK");
    let mget = |keys: usize| format!("MGET{}", " k".repeat(keys));
    assert!(redis.ask(&mget(2_000)).await.contains("a reply may have at most"));
    let growing = (0..2_000).map(|key| format!("SETRANGE new{key} 999999 x")).collect();
    for commands in [vec![mget(50); 40], growing] {
        redis.ask("MULTI").await;
        redis.ask_together(&commands).await;
        let reply = redis.ask("EXEC").await;
        assert!(reply.contains("may have at most") || reply.contains(TIMED_OUT), "{reply:.200}");
    }
    redis.assert_all(&[("EXISTS new0", "0")]).await;

    // Each of these connections stays within its own limits.
    let mut stalled = Vec::new();
    for _ in 0..40 {
        let mut reader = lab.redis_as("redis").await;
        reader.send(&mget(50).split(' ').collect::<Vec<_>>()).await;
        reader.until_readable().await;
        stalled.push(reader);
    }
    let mut served = 0;
    for mut reader in stalled {
        served += usize::from(reader.try_reply().await.is_some_and(|reply| !reply.starts_with("OOM")));
    }
    assert!((1..=5).contains(&served) && lab.log().contains(EVICTED), "{served}");
}

async fn run_hostile_scripts(lab: &Lab, rounds: &Cell<u64>) {
    let large = "local s = ('x'):rep(2^20) s = s .. s s = s .. s";
    let mut redis = lab.redis_as("script").await;
    for (script, error) in [
        ("local t = {} for i = 1, 4 do t[i] = t end return t".to_owned(), "stack limit"),
        (format!("{large} local t = {{}} for i = 1, 400 do t[i] = s end return t"), "reply is larger"),
        (format!("{large} for i = 1, 1000 do redis.pcall('GET', s) end"), "may have at most"),
        ("local function f() while true do end end xpcall(f, f)".to_owned(), "instructions"),
        ("local s = 'x' while true do s = s .. s end".to_owned(), "memory"),
        (format!("{large} local t = s .. 'y' while s < t do end"), TIMED_OUT),
    ] {
        let reply = redis
            .call(&["EVAL", &format!("redis.call('SET', 'key', 1) {script}"), "1", "key"])
            .await
            .unwrap();
        // On a slow machine the time limit comes first.
        assert!(
            reply.starts_with("ERR") && (reply.contains(error) || reply.contains(TIMED_OUT)),
            "{script}: {reply:.200}"
        );
    }
    redis.assert_all(&[("EXISTS key", "0"), ("EVAL \"return #(''):rep(2^31 - 1)\" 0", "0")]).await;
    assert!(redis.ask("EVAL \"('a'):rep(3e5):find(('a?'):rep(3e5))\" 0").await.contains("too complex"));

    // Run more slow scripts than the node has worker threads, and more than one user may run concurrently.
    let mut clients = join_all((0..6).map(|_| lab.redis_as("script"))).await;
    let before = rounds.get();
    for reply in join_all(clients.iter_mut().map(|client| client.call(&["EVAL", BACKTRACKING, "0"]))).await {
        assert!(reply.as_ref().unwrap().contains(TIMED_OUT), "{reply:?}");
    }
    assert!(rounds.get() > before + 3, "the bystander had to wait for the scripts");
}

async fn stall_a_subscriber(lab: &Lab) {
    let mut subscriber = lab.redis_as("pubsub").await;
    subscriber.ask("SUBSCRIBE news").await;
    let mut publisher = lab.redis_as("pubsub").await;
    let message = "x".repeat(3_900_000);
    let mut sent = 0;
    while publisher.call(&["PUBLISH", "news", &message]).await.unwrap() == "1" {
        sent += 1;
    }
    assert!((10..60).contains(&sent) && lab.log().contains(EVICTED), "{sent}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_while_scripts_are_running() {
    let mut lab = Lab::start(&usual_grants()).await;
    let mut redis = lab.redis_as("script").await;
    for _ in 0..100 {
        redis.send(&["EVAL", BACKTRACKING, "0"]).await;
    }
    lab.node.create().await;
    lab.running.signal("TERM");
    until("stopped", async || lab.running.0.try_wait().unwrap().is_some_and(|status| status.success())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_sockets_lock_nobody_out_and_leave_files_for_the_storage() {
    const FILES_MAX: usize = 200;
    let lab = Lab::start_with(&usual_grants(), "", &format!("ulimit -n {FILES_MAX}")).await;
    let grpc = lab.daemon.world.address(0);
    let address_of = |path: &Path| match path {
        Path::Redis | Path::Script | Path::PubSub => &lab.redis,
        Path::Http | Path::Console => &lab.http,
        _ => grpc,
    };
    for address in [grpc, &lab.redis, &lab.http] {
        let mut idle = Vec::new();
        for _ in 0..FILES_MAX + 20 {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        for path in Guard::IdleSockets.paths().into_iter().filter(|path| address_of(path) == address) {
            let is_served = async || {
                Probe::open(&lab, path, Credentials::Valid).await.request(OWN).await == Outcome::Served
            };
            until(&format!("{path:?} is served"), is_served).await;
        }
        let durable = pb::WriteOptions { durability: pb::Durability::Synced.into(), ..Default::default() };
        let create =
            pb::CreateRequest { namespace: OWN.into(), options: Some(durable), ..Default::default() };
        lab.node.sessions().create(create).await.unwrap();
        assert!(!lab.log().contains("Too many open files"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_viewers_do_not_lock_anyone_out_of_the_console() {
    let lab = Lab::start_with("", "", "true").await;
    let mut operator = Probe::open(&lab, Path::Console, Credentials::Valid).await;
    assert!(operator.is_served().await);
    let mut pages = Vec::new();
    for _ in 0..33 {
        let mut page = open_page(&lab, "").await;
        assert!(next_event(&mut page).await);
        pages.push(page);
    }
    until("the oldest page has ended", async || !next_event(&mut pages[0]).await).await;
    assert!(operator.is_served().await);
}
