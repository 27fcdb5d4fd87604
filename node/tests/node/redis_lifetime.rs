//! Tests Redis keys over more than a year of simulated time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sojourn_node::env::{Clock, Environment, SystemClock};
use sojourn_proto::directory::v1 as directory;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::session::v1 as pb;
use tonic::Code;
use tonic_types::StatusExt;

use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::nodes::{TestCluster, TestNode, assert_rejected, free_address, wait_until};

const DAY_MS: u64 = 86_400_000;
const KEY: &str = "sess:8Zq0V1n0Jm2lq7a9dXk3Tb5cWn7eYp2g";
/// The number of records that always remain: the markers for the switches to data formats 6, 8 and 12.
const MARKER_RECORD_COUNT: u64 = 3;
/// Flask's default session lifetime of 31 days, in seconds.
const TTL_S: u64 = 2_678_400;

/// The system clock, with a wall time that the test can advance by whole days.
#[derive(Default)]
struct AdvanceableClock {
    system: SystemClock,
    offset_ms: AtomicU64,
}

impl AdvanceableClock {
    fn advance_days(&self, days: u64) {
        self.offset_ms.fetch_add(days * DAY_MS, Ordering::SeqCst);
    }
}

impl Clock for AdvanceableClock {
    fn wall_ms(&self) -> u64 {
        self.system.wall_ms() + self.offset_ms.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }
}

async fn start_node_with_clock() -> (TestCluster, TestNode, RedisClient, Arc<AdvanceableClock>) {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let test_clock = Arc::new(AdvanceableClock::default());
    let env = Environment { clock: test_clock.clone(), ..Environment::real() };

    // One test advances the runtime's clock by 15 minutes. With the default timeout, an in-flight write would
    // then look like a stalled disk.
    let engine = "[engine]\nsweep_interval_ms = 500\ndisk_timeout_ms = 3600000\n";
    let node = cluster.start_with_env(env, 0, &format!("{engine}{}", redis_listen_config(&address))).await;
    let mut redis = RedisClient::connect(&address).await;
    // A login and a logout make the node write the markers for data formats 8 and 12 immediately. Their own records then expire.
    assert_eq!(redis.run_inline(r#"SET sess:first '{"user":"eve"}' EX 60"#).await, "OK");
    assert_eq!(redis.run_inline("DEL sess:first").await, "1");
    test_clock.advance_days(250);
    (cluster, node, redis, test_clock)
}

#[tokio::test(flavor = "multi_thread")]
async fn active_session_stays_valid_and_listed_until_its_final_logout() {
    const VALUE: &str = r#"{"passport":{"user":"ada"}}"#;
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    let mut users = DirectoryServiceClient::new(node.channel.clone());
    let save = format!("SET {KEY} '{VALUE}' EX {TTL_S}");
    let touch = format!("EXPIRE {KEY} {TTL_S}");
    assert_eq!(redis.run_inline(&save).await, "OK");
    for month in 1..=14 {
        clock.advance_days(30);
        redis.assert_replies(&[(&format!("GET {KEY}"), VALUE), (&touch, "1")]).await;
        let list = directory::ListSessionsRequest { namespace: "redis".into(), principal: "ada".into() };
        assert_eq!(users.list_sessions(list).await.unwrap().into_inner().sessions.len(), 1, "month {month}");
    }
    let namespace = "redis".into();
    let principal = "ada".into();
    users
        .end_all_sessions(directory::EndAllSessionsRequest { namespace, principal, ..Default::default() })
        .await
        .unwrap();
    assert_eq!(redis.run_inline(&save).await, "OK");
    for _ in 0..8 {
        redis.assert_replies(&[(&touch, "0"), (&format!("GET {KEY}"), "nil")]).await;
        clock.advance_days(30);
    }
    wait_until("all session records are removed", async || {
        node.status().await.unwrap().sessions == MARKER_RECORD_COUNT
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstones_are_kept_for_90_days() {
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    redis
        .assert_replies(&[
            ("SET sess:idle v EX 60", "OK"),
            ("SET sess:deleted0000000000000000000000000 v", "OK"),
        ])
        .await;
    clock.advance_days(80);
    assert_eq!(redis.run_inline("DEL sess:deleted0000000000000000000000000").await, "1");
    clock.advance_days(89);
    wait_until("the idle record is removed", async || {
        node.status().await.unwrap().sessions == MARKER_RECORD_COUNT + 1
    })
    .await;
    redis
        .assert_replies(&[
            ("SET sess:deleted0000000000000000000000000 late", "OK"),
            ("GET sess:deleted0000000000000000000000000", "nil"),
        ])
        .await;
    clock.advance_days(2);
    wait_until("both records are removed", async || {
        node.status().await.unwrap().sessions == MARKER_RECORD_COUNT
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_sets_absolute_timeout_and_grpc_sessions_always_have_one() {
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    let policy = Some(directory::Policy { absolute_timeout_ms: Some(90 * DAY_MS), ..Default::default() });
    let set = directory::SetPolicyRequest { namespace: "redis".into(), policy, ..Default::default() };
    DirectoryServiceClient::new(node.channel.clone()).set_policy(set).await.unwrap();
    for read in ["v", "nil"] {
        assert_eq!(redis.run_inline(&format!("SET {KEY} v")).await, "OK");
        clock.advance_days(50);
        assert_eq!(redis.run_inline(&format!("GET {KEY}")).await, read);
    }
    let create = pb::CreateRequest { namespace: "shop".into(), open_ended: true, ..Default::default() };
    assert_rejected(node.session_client().create(create).await, Code::InvalidArgument, "INVALID_FIELD");
}

#[tokio::test(flavor = "multi_thread")]
async fn key_without_ttl_stays_logged_out_after_the_logout_record_expires() {
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    let save = format!(r#"SET {KEY} '{{"passport":{{"user":"ada"}}}}'"#);
    redis.assert_replies(&[(&save, "OK"), (&format!("TTL {KEY}"), "-1"), ("SET plain v", "OK")]).await;
    let namespace = "redis".into();
    let principal = "ada".into();
    let end = directory::EndAllSessionsRequest { namespace, principal, ..Default::default() };
    DirectoryServiceClient::new(node.channel.clone()).end_all_sessions(end).await.unwrap();
    let has_tombstone = async || {
        let get = pb::GetRequest { namespace: "redis".into(), session_id: KEY.into(), ..Default::default() };
        let denial = node.session_client().get(get).await.unwrap_err().get_details_error_info().unwrap();
        denial.metadata.contains_key("revoked_at_ms")
    };
    assert!(has_tombstone().await);
    clock.advance_days(400);
    wait_until("only the plain key is left", async || {
        node.status().await.unwrap().sessions == MARKER_RECORD_COUNT + 1
    })
    .await;
    redis.assert_replies(&[(&format!("GET {KEY}"), "nil"), ("GET plain", "v"), ("TTL plain", "-1")]).await;
}

/// Uses a single-threaded runtime, because only that kind can advance the Tokio clock that schedules the
/// daily background pass.
#[tokio::test]
async fn daily_pass_frees_a_flushed_key_without_ttl() {
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    redis.assert_replies(&[("SET plain v", "OK"), ("FLUSHDB", "OK")]).await;
    for _ in 0..15 {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(61)).await;
        tokio::time::resume();
        assert_eq!(redis.run_inline("GET plain").await, "nil");
    }
    // The record is kept for 90 days after the pass has expired it, whenever that was.
    wait_until("only the record of the flush is left", async || {
        clock.advance_days(1);
        node.status().await.unwrap().sessions == MARKER_RECORD_COUNT + 1
    })
    .await;
}
