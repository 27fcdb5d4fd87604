//! Tests lookups of sessions that have not yet replicated to a region.
//!
//! A node must query the other regions before it reports a session as not found.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use sojourn_client::{Changes, Client, Consistency, SessionId, SojournStore};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::Status;
use tonic::transport::Channel;
use tonic_types::StatusExt;
use tower_sessions::SessionStore;
use tower_sessions::cookie::time::OffsetDateTime;
use tower_sessions::session::{Id, Record};

use crate::harness::{Cluster, PATIENCE, eventually};
use crate::raw;

/// The default of `engine.clock_offset_max_ms`, which bounds how far the clock of a serving node may lag.
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(500);

/// A raw gRPC connection to one node. Unlike a client, it never fails over to another node.
#[derive(Clone)]
struct Node(SessionServiceClient<Channel>);

impl Node {
    async fn of(cluster: &Cluster, region: &str) -> Self {
        Self(SessionServiceClient::new(cluster.channel(region).await))
    }

    /// Reads a session, and returns `OK` or the error reason, along with the regions that the node could not
    /// query.
    async fn read(&self, id: &str, options: pb::ReadOptions) -> (String, String) {
        self.try_read(id, options).await.unwrap()
    }

    /// Reads a session like `read`, but returns an error instead of panicking if the connection closes
    /// without a response.
    async fn try_read(&self, id: &str, options: pb::ReadOptions) -> Result<(String, String), Status> {
        let request =
            pb::GetRequest { namespace: "shop".into(), session_id: id.into(), options: Some(options) };
        match self.0.clone().get(request).await {
            Ok(_) => Ok(("OK".into(), String::new())),
            // Only a status from the local transport, not one from the node, has a source error.
            Err(status) if status.source().is_some() => Err(status),
            Err(status) => {
                let mut info = status.get_details_error_info().unwrap_or_else(|| panic!("{status}"));
                Ok((info.reason, info.metadata.remove("unasked_regions").unwrap_or_default()))
            }
        }
    }

    async fn says(&self, id: &SessionId) -> String {
        self.read(id.reveal(), pb::ReadOptions::default()).await.0
    }
}

fn at(level: pb::Consistency) -> pb::ReadOptions {
    pb::ReadOptions { consistency: level.into(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_and_its_new_ids_are_known_in_every_region_at_once_at_every_level() {
    let cluster = Cluster::up_apart("eu,us,ap", 1, "40ms");
    let (eu, us) = (cluster.client("eu").await, Node::of(&cluster, "us").await);
    for level in [pb::Consistency::LocalOne, pb::Consistency::LocalQuorum, pb::Consistency::All] {
        for _ in 0..5 {
            let made = eu.create("shop").await.unwrap().id;
            assert_eq!(us.read(made.reveal(), at(level)).await.0, "OK", "{level:?}");
            let rotated = eu.rotate("shop", &made).grace_ms(0).await.unwrap().id;
            assert_eq!(us.read(rotated.reveal(), at(level)).await.0, "OK", "{level:?}, by its new id");
            let made_up = format!("{}~{}", made.reveal(), "A".repeat(22));
            assert_eq!(us.read(&made_up, at(level)).await.0, "SESSION_NOT_FOUND", "{level:?}");
        }
    }
}

/// Touches a session every 200 ms until a touch fails.
async fn use_for_ever(client: &Client, id: &SessionId) {
    let mut clicks = tokio::time::interval(Duration::from_millis(200));
    while client.touch("shop", id).await.is_ok() {
        clicks.tick().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_is_cut_off_denies_nothing_that_another_one_may_know() {
    let cluster = Cluster::up("eu,us,ap", 1);
    let client = cluster.client("eu").await;
    let used = client.create("shop").idle_timeout_ms(3_000).consistency(Consistency::All).await.unwrap().id;
    tokio::select! {
        () = use_for_ever(&client, &used) => panic!("a session that is used has ended"),
        () = deny_nothing(&cluster, &client, &used) => {}
    }
}

/// Isolates region `us`, and asserts that it returns `NOT_YET` for every session that may be live elsewhere.
///
/// The caller must keep touching the session `active` in region `eu`.
async fn deny_nothing(cluster: &Cluster, client: &Client, used: &SessionId) {
    let us = Node::of(cluster, "us").await;
    // This session expires before the network partition, so `us` cannot have missed a touch.
    let gone = client.create("shop").idle_timeout_ms(1_000).consistency(Consistency::All).await.unwrap().id;
    eventually("it is over", || async { us.says(&gone).await != "OK" }).await;
    let over_from = Instant::now() + 2 * CLOCK_OFFSET_MAX;
    eventually("every region was heard since", || async {
        let staleness_ms_max = u64::try_from(over_from.elapsed().as_millis()).unwrap();
        let fresh =
            pb::ReadOptions { revocations_staleness_ms_max: Some(staleness_ms_max), ..Default::default() };
        us.read(used.reveal(), fresh).await.0 == "OK"
    })
    .await;
    let over = client.create("shop").idle_timeout_ms(1_000).consistency(Consistency::All).await.unwrap();
    let token = over.token.as_bytes().to_vec();
    cluster.isolate("us");
    let made = client.create("shop").changes(Changes::new().set("a", "1")).await.unwrap().id;
    eventually("it lies idle in us", || async { us.says(used).await != "OK" }).await;
    for id in [made.reveal(), used.reveal(), over.id.reveal(), "made-up"] {
        let said = us.read(id, pb::ReadOptions::default()).await;
        assert_eq!(said, ("NOT_YET".into(), "ap,eu".into()), "us cannot ask");
    }
    assert_eq!(us.says(&gone).await, "SESSION_NOT_FOUND");
    // The causal token shows that `us` has every write that the caller has seen, so `us` can report the
    // expiry.
    let by_token = pb::ReadOptions { causal_token: token.into(), ..Default::default() };
    assert_eq!(us.read(over.id.reveal(), by_token.clone()).await.0, "SESSION_NOT_FOUND");
    let batch = pb::BatchGetRequest {
        namespace: "shop".into(),
        session_ids: vec![over.id.reveal().into(), made.reveal().into()],
        options: Some(by_token),
    };
    for result in us.0.clone().batch_get(batch).await.unwrap().into_inner().results {
        let Some(pb::batch_get_result::Outcome::Error(error)) = result.outcome else { panic!("{result:?}") };
        assert_eq!(error.reason, "NOT_YET", "a token is of one session");
    }
    // The client library fails over to `eu` by itself.
    let in_us = cluster.client("us").await;
    assert_eq!(in_us.get("shop", &made).await.unwrap().session.text("a"), Some("1"));

    cluster.heal();
    for id in [&made, used] {
        eventually("us can ask again", || async {
            let said = us.says(id).await;
            assert_ne!(said, "SESSION_NOT_FOUND");
            said == "OK"
        })
        .await;
    }
    eventually("what is unknown everywhere is denied again", || async {
        us.read("made-up", pb::ReadOptions::default()).await.0 == "SESSION_NOT_FOUND"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_made_up_ids_is_bounded_and_costs_no_user_the_session() {
    const MADE_UP: usize = 20_000;
    let cluster = Cluster::up("eu,us,ap", 1);
    let (eu, us) = (cluster.client("eu").await, Node::of(&cluster, "us").await);
    let held = eu.create("shop").consistency(Consistency::All).await.unwrap().id;
    let is_flooded = AtomicBool::new(true);
    let flood = async {
        let get = |number| pb::GetRequest {
            namespace: "shop".into(),
            session_id: format!("made-up-{number}"),
            options: None,
        };
        let call = move |id| pb::PipelineCall {
            id: id as u64,
            timeout_ms: 5_000,
            call: Some(Call::Get(get(id))),
            ..Default::default()
        };
        let messages = (0..MADE_UP)
            .step_by(500)
            .map(move |first| pb::PipelineRequest { calls: (first..first + 500).map(call).collect() });
        let mut answers = us.0.clone().pipeline(futures::stream::iter(messages)).await.unwrap().into_inner();
        let mut said = BTreeMap::<String, usize>::new();
        while let Some(answer) = answers.message().await.unwrap() {
            for reply in answer.replies {
                let Some(Reply::Error(error)) = reply.reply else { panic!("{reply:?}") };
                assert_eq!(error.retry_after_ms > 0, error.reason == "NOT_YET");
                *said.entry(error.reason).or_default() += 1;
            }
        }
        is_flooded.store(false, Ordering::Relaxed);
        said
    };
    let users = async {
        while is_flooded.load(Ordering::Relaxed) {
            assert_eq!(us.says(&held).await, "OK");
            let made = eu.create("shop").await.unwrap().id;
            eventually("it is known", || async {
                let said = us.says(&made).await;
                assert_ne!(said, "SESSION_NOT_FOUND");
                said == "OK"
            })
            .await;
        }
    };
    let began = Instant::now();
    let (said, ()) = tokio::join!(flood, users);
    assert_eq!(said.values().sum::<usize>(), MADE_UP);
    let reasons: Vec<&str> = said.keys().map(String::as_str).collect();
    // On a machine too busy to send 1,000 IDs per second, the lookups may never be throttled.
    let is_flood = began.elapsed().as_secs() < MADE_UP as u64 / 1_000 - 2;
    if is_flood || reasons != ["SESSION_NOT_FOUND"] {
        assert_eq!(reasons, ["NOT_YET", "SESSION_NOT_FOUND"], "{said:?}");
    }
}

/// Creates sessions until `should_stop` is set, and returns the IDs of those that all replicas confirmed.
async fn create_until(client: &Client, is_over: &AtomicBool) -> Vec<SessionId> {
    let mut made = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let created = client.create("shop").consistency(Consistency::All).timeout_ms(500).await;
        made.extend(created.ok().map(|created| created.id));
    }
    made
}

/// The node that accepts a write counts itself as confirmed before the write is on its disk, so a crash can
/// lose its copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_killed_and_is_back_denies_nothing_that_others_have() {
    let cluster = Cluster::up("eu,us,ap", 1);
    let client = cluster.client("us").await;
    let address = cluster.addresses("us")[0].clone();
    let is_over = AtomicBool::new(false);
    let kill = async {
        // Delay the kill until some writes are confirmed, the latest of them only moments earlier.
        join_all(
            (0..20).map(|_| async { client.create("shop").consistency(Consistency::All).await.unwrap() }),
        )
        .await;
        tokio::task::block_in_place(|| cluster.command(&["node", "kill", "us-1"]));
        is_over.store(true, Ordering::Relaxed);
    };
    let (made, ()) = tokio::join!(join_all((0..8).map(|_| create_until(&client, &is_over))), kill);
    let made: Vec<SessionId> = made.into_iter().flatten().collect();
    let mut restart = Command::new(env!("CARGO_BIN_EXE_sojourn"));
    restart.args(["node", "restart", "us-1", "--data"]).arg(cluster.data.path()).stdout(Stdio::null());
    let mut restart = restart.spawn().unwrap();
    let mut channel = None;
    while channel.is_none() {
        channel = raw::channel(&address, &cluster.tls_dir(), "client").await.ok();
    }
    let node = Node(SessionServiceClient::new(channel.unwrap()));
    let started = Instant::now();
    // Some requests get no response, because a node closes its earlier connections when it finishes starting.
    loop {
        let answers =
            join_all(made.iter().map(|id| node.try_read(id.reveal(), pb::ReadOptions::default()))).await;
        let said: Vec<String> = answers.into_iter().flatten().map(|(reason, _)| reason).collect();
        assert!(!said.iter().any(|said| said == "SESSION_NOT_FOUND"), "of {}: {said:?}", made.len());
        if said.len() == made.len() && said.iter().all(|said| said == "OK") {
            break;
        }
        assert!(started.elapsed() < PATIENCE, "{said:?}");
    }
    assert!(!made.is_empty() && restart.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logout_of_a_session_that_a_cut_hides_is_made_after_it() {
    let cluster = Cluster::up("eu,us", 1);
    let in_eu = SojournStore::new(cluster.client("eu").await, "shop");
    let mut config = cluster.config("us");
    // A socket that is bound but not listening rejects connections, and keeps other tests from taking its
    // port.
    let silent = tokio::net::TcpSocket::new_v4().unwrap();
    silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    for address in cluster.addresses("eu") {
        config = config.address_override(address, silent.local_addr().unwrap().to_string());
    }
    let in_us = SojournStore::new(Client::connect(config).await.unwrap(), "shop");
    cluster.isolate("us");
    let expiry_date = OffsetDateTime::now_utc() + tower_sessions::cookie::time::Duration::HOUR;
    let mut record = Record { id: Id::default(), data: HashMap::new(), expiry_date };
    in_eu.create(&mut record).await.unwrap();
    in_us.delete(&record.id).await.unwrap();
    assert!(in_eu.load(&record.id).await.unwrap().is_some());
    cluster.heal();
    eventually("the logout is made", || async { in_eu.load(&record.id).await.unwrap().is_none() }).await;
}
