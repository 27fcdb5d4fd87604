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

use crate::harness::{Cluster, WAIT_TIMEOUT, eventually, poll_rapidly};

/// The default of `engine.clock_offset_max_ms`, which bounds how far the clock of a serving node may lag.
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(500);

/// A raw gRPC connection to one node. Unlike a client, it never fails over to another node.
#[derive(Clone)]
struct NodeConnection(SessionServiceClient<Channel>);

impl NodeConnection {
    async fn connect(cluster: &Cluster, region: &str) -> Self {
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

    async fn read_outcome(&self, id: &SessionId) -> String {
        self.read(id.reveal(), pb::ReadOptions::default()).await.0
    }
}

fn read_options_at(level: pb::Consistency) -> pb::ReadOptions {
    pb::ReadOptions { consistency: level.into(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_and_rotated_ids_are_immediately_readable_in_remote_region() {
    let cluster = Cluster::start_with_latency("eu,us,ap", 1, "40ms");
    let eu = cluster.client("eu").await;
    let us = NodeConnection::connect(&cluster, "us").await;
    for level in [pb::Consistency::LocalOne, pb::Consistency::LocalQuorum, pb::Consistency::All] {
        for _ in 0..5 {
            let created_id = eu.create("shop").await.unwrap().id;
            assert_eq!(us.read(created_id.reveal(), read_options_at(level)).await.0, "OK", "{level:?}");
            let rotated = eu.rotate("shop", &created_id).grace_ms(0).await.unwrap().id;
            assert_eq!(
                us.read(rotated.reveal(), read_options_at(level)).await.0,
                "OK",
                "{level:?}: a read with the new ID must succeed"
            );
            let bogus_id = format!("{}~{}", created_id.reveal(), "A".repeat(22));
            assert_eq!(us.read(&bogus_id, read_options_at(level)).await.0, "SESSION_NOT_FOUND", "{level:?}");
        }
    }
}

/// Touches a session every 200 ms until a touch fails.
async fn keep_touching(client: &Client, id: &SessionId) {
    let mut ticker = tokio::time::interval(Duration::from_millis(200));
    while client.touch("shop", id).await.is_ok() {
        ticker.tick().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_region_never_reports_possibly_live_session_as_not_found() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let client = cluster.client("eu").await;
    let used = client.create("shop").idle_timeout_ms(3_000).consistency(Consistency::All).await.unwrap().id;
    tokio::select! {
        () = keep_touching(&client, &used) => panic!("a session that is used has ended"),
        () = check_isolated_region_lookups(&cluster, &client, &used) => {}
    }
}

/// Isolates region `us`, and asserts that it returns `NOT_YET` for every session that may be live elsewhere.
///
/// The caller must keep touching the session `active` in region `eu`.
async fn check_isolated_region_lookups(cluster: &Cluster, client: &Client, active: &SessionId) {
    let us = NodeConnection::connect(cluster, "us").await;
    // This session expires before the network partition, so `us` cannot have missed a touch.
    let expired_before_partition =
        client.create("shop").idle_timeout_ms(1_000).consistency(Consistency::All).await.unwrap().id;
    eventually("the session expires", || async { us.read_outcome(&expired_before_partition).await != "OK" })
        .await;
    let certainly_expired_at = Instant::now() + 2 * CLOCK_OFFSET_MAX;
    eventually("every region has reported since the expiry", || async {
        let staleness_ms_max = u64::try_from(certainly_expired_at.elapsed().as_millis()).unwrap();
        let fresh =
            pb::ReadOptions { revocations_staleness_ms_max: Some(staleness_ms_max), ..Default::default() };
        us.read(active.reveal(), fresh).await.0 == "OK"
    })
    .await;
    let expires_during_partition =
        client.create("shop").idle_timeout_ms(1_000).consistency(Consistency::All).await.unwrap();
    let token = expires_during_partition.token.as_bytes().to_vec();
    cluster.isolate("us");
    let created_during_partition =
        client.create("shop").changes(Changes::new().set("a", "1")).await.unwrap().id;
    eventually("the idle timeout elapses in `us`", || async { us.read_outcome(active).await != "OK" }).await;
    for id in
        [created_during_partition.reveal(), active.reveal(), expires_during_partition.id.reveal(), "made-up"]
    {
        let outcome = us.read(id, pb::ReadOptions::default()).await;
        assert_eq!(
            outcome,
            ("NOT_YET".into(), "ap,eu".into()),
            "`us` must report the regions that it cannot reach"
        );
    }
    assert_eq!(us.read_outcome(&expired_before_partition).await, "SESSION_NOT_FOUND");
    // The causal token shows that `us` has every write that the caller has seen, so `us` can report the
    // expiry.
    let by_token = pb::ReadOptions { causal_token: token.into(), ..Default::default() };
    assert_eq!(us.read(expires_during_partition.id.reveal(), by_token.clone()).await.0, "SESSION_NOT_FOUND");
    let batch = pb::BatchGetRequest {
        namespace: "shop".into(),
        session_ids: vec![
            expires_during_partition.id.reveal().into(),
            created_during_partition.reveal().into(),
        ],
        options: Some(by_token),
    };
    for result in us.0.clone().batch_get(batch).await.unwrap().into_inner().results {
        let Some(pb::batch_get_result::Outcome::Error(error)) = result.outcome else { panic!("{result:?}") };
        assert_eq!(error.reason, "NOT_YET", "a causal token must not vouch for a whole batch");
    }
    // The client library fails over to `eu` by itself.
    let in_us = cluster.client("us").await;
    assert_eq!(in_us.get("shop", &created_during_partition).await.unwrap().session.text("a"), Some("1"));

    cluster.heal();
    for id in [&created_during_partition, active] {
        poll_rapidly("lookups from `us` succeed again", || async {
            let outcome = us.read_outcome(id).await;
            assert_ne!(outcome, "SESSION_NOT_FOUND");
            outcome == "OK"
        })
        .await;
    }
    eventually("an unknown ID is reported as not found again", || async {
        us.read("made-up", pb::ReadOptions::default()).await.0 == "SESSION_NOT_FOUND"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_of_unknown_ids_is_throttled_without_denying_real_sessions() {
    const BOGUS_ID_COUNT: usize = 5_000;
    // Even a busy machine exceeds this limit.
    const LOOKUPS_PER_SECOND_MAX: usize = 50;
    let config = format!("[api]\nlookups_per_second_max = {LOOKUPS_PER_SECOND_MAX}");
    let cluster = Cluster::start_with_config("eu,us,ap", 1, &config);
    let eu = cluster.client("eu").await;
    let us = NodeConnection::connect(&cluster, "us").await;
    let existing_id = eu.create("shop").consistency(Consistency::All).await.unwrap().id;
    let is_flooded = AtomicBool::new(true);
    let flood = async {
        let get = |number| pb::GetRequest {
            namespace: "shop".into(),
            session_id: format!("made-up-{number}"),
            options: None,
        };
        let call = move |id| pb::PipelineCall {
            id: id as u64,
            // A node sheds a request as `OVERLOADED` if it has queued for too much of its timeout.
            timeout_ms: 0,
            call: Some(Call::Get(get(id))),
            ..Default::default()
        };
        let messages = (0..BOGUS_ID_COUNT)
            .step_by(500)
            .map(move |first| pb::PipelineRequest { calls: (first..first + 500).map(call).collect() });
        let mut responses =
            us.0.clone().pipeline(futures::stream::iter(messages)).await.unwrap().into_inner();
        let mut outcomes = BTreeMap::<String, usize>::new();
        while let Some(response) = responses.message().await.unwrap() {
            for reply in response.replies {
                let Some(Reply::Error(error)) = reply.reply else { panic!("{reply:?}") };
                assert_eq!(error.retry_after_ms > 0, error.reason == "NOT_YET", "{error:?}");
                *outcomes.entry(error.reason).or_default() += 1;
            }
        }
        is_flooded.store(false, Ordering::Relaxed);
        outcomes
    };
    let users = async {
        while is_flooded.load(Ordering::Relaxed) {
            assert_eq!(us.read_outcome(&existing_id).await, "OK");
            let new_id = eu.create("shop").await.unwrap().id;
            poll_rapidly("the new session is readable", || async {
                let outcomes = us.read_outcome(&new_id).await;
                assert_ne!(outcomes, "SESSION_NOT_FOUND");
                outcomes == "OK"
            })
            .await;
        }
    };
    let started = Instant::now();
    let (outcomes, ()) = tokio::join!(flood, users);
    assert_eq!(outcomes.values().sum::<usize>(), BOGUS_ID_COUNT);
    let reasons: Vec<&str> = outcomes.keys().map(String::as_str).collect();
    assert_eq!(reasons, ["NOT_YET", "SESSION_NOT_FOUND"], "{outcomes:?}");
    // One second is for the initial burst, and one for rounding.
    let lookups_max = LOOKUPS_PER_SECOND_MAX * (started.elapsed().as_secs() as usize + 2);
    assert!(outcomes["SESSION_NOT_FOUND"] <= lookups_max, "{outcomes:?}");
}

/// Creates sessions until `should_stop` is set, and returns the IDs of those that all replicas confirmed.
async fn create_sessions_until_stopped(client: &Client, should_stop: &AtomicBool) -> Vec<SessionId> {
    let mut ids = Vec::new();
    while !should_stop.load(Ordering::Relaxed) {
        let created = client.create("shop").consistency(Consistency::All).timeout_ms(2_000).await;
        ids.extend(created.ok().map(|created| created.id));
    }
    ids
}

/// The node that accepts a write counts itself as confirmed before the write is on its disk, so a crash can
/// lose its copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_never_reports_replicated_session_as_not_found() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let client = cluster.client("us").await;
    let address = cluster.addresses("us")[0].clone();
    let should_stop = AtomicBool::new(false);
    let kill = async {
        // Delay the kill until some writes are confirmed, the latest of them only moments earlier.
        join_all(
            (0..20).map(|_| async { client.create("shop").consistency(Consistency::All).await.unwrap() }),
        )
        .await;
        tokio::task::block_in_place(|| cluster.cli_ok(&["node", "kill", "us-1"]));
        should_stop.store(true, Ordering::Relaxed);
    };
    let (ids, ()) =
        tokio::join!(join_all((0..8).map(|_| create_sessions_until_stopped(&client, &should_stop))), kill);
    let ids: Vec<SessionId> = ids.into_iter().flatten().collect();
    let mut restart = Command::new(env!("CARGO_BIN_EXE_sojourn"));
    restart.args(["node", "restart", "us-1", "--data"]).arg(cluster.data_dir.path()).stdout(Stdio::null());
    let mut restart = restart.spawn().unwrap();
    let channel = cluster.channel_when_listening(&address).await;
    let node = NodeConnection(SessionServiceClient::new(channel));
    let started = Instant::now();
    // Some requests get no response, because a node closes its earlier connections when it finishes starting.
    loop {
        let responses =
            join_all(ids.iter().map(|id| node.try_read(id.reveal(), pb::ReadOptions::default()))).await;
        let outcomes: Vec<String> = responses.into_iter().flatten().map(|(reason, _)| reason).collect();
        assert!(
            !outcomes.iter().any(|outcomes| outcomes == "SESSION_NOT_FOUND"),
            "none of {} sessions must be reported as not found: {outcomes:?}",
            ids.len()
        );
        if outcomes.len() == ids.len() && outcomes.iter().all(|outcomes| outcomes == "OK") {
            break;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "{outcomes:?}");
    }
    assert!(!ids.is_empty() && restart.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_of_unreachable_session_completes_after_partition_heals() {
    let cluster = Cluster::start("eu,us", 1);
    let in_eu = SojournStore::new(cluster.client("eu").await, "shop");
    let config = cluster.pin_to_region(cluster.default_client_config("us"));
    let in_us = SojournStore::new(Client::connect(config).await.unwrap(), "shop");
    cluster.isolate("us");
    let expiry_date = OffsetDateTime::now_utc() + tower_sessions::cookie::time::Duration::HOUR;
    let mut record = Record { id: Id::default(), data: HashMap::new(), expiry_date };
    in_eu.create(&mut record).await.unwrap();
    in_us.delete(&record.id).await.unwrap();
    assert!(in_eu.load(&record.id).await.unwrap().is_some());
    cluster.heal();
    eventually("the logout is applied", || async { in_eu.load(&record.id).await.unwrap().is_none() }).await;
}
