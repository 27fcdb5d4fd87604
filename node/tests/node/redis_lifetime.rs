//! Tests Redis keys over more than a year of simulated time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sojourn_node::env::{Clock, Environment, SystemClock};
use sojourn_node::internal::service::shards::ROOT_LINK_SET;
use sojourn_node::session::{DecodeLimits, Session};
use sojourn_proto::directory::v1 as directory;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::export::v1 as export;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::session::v1 as pb;
use tonic::Code;
use tonic_types::StatusExt;

use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::nodes::{TestCluster, TestNode, assert_rejected, free_address, wait_until};

const DAY_MS: u64 = 86_400_000;
const KEY: &str = "sess:8Zq0V1n0Jm2lq7a9dXk3Tb5cWn7eYp2g";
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

    // Some tests advance the runtime's clock by minutes or hours. With the default timeout, an in-flight write would
    // then look like a stalled disk.
    let engine = "[engine]\nsweep_interval_ms = 500\ndisk_timeout_ms = 3600000\n";
    let node = cluster.start_with_env(env, 0, &format!("{engine}{}", redis_listen_config(&address))).await;
    let redis = RedisClient::connect(&address).await;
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
    advance_days_until_record_count(&node, &clock, 0).await;
}

/// Some records are kept for a time after a daily pass has changed them, whenever that was.
async fn advance_days_until_record_count(node: &TestNode, clock: &AdvanceableClock, count: u64) {
    wait_until("the other records are removed", async || {
        clock.advance_days(1);
        has_record_count(node, count).await
    })
    .await;
}

/// Ignores up to two permanent records in the global partition, such as that of the daily pass.
async fn has_record_count(node: &TestNode, count: u64) -> bool {
    let status = node.status().await.unwrap();
    let global = status.digests.iter().max_by_key(|it| it.partition).unwrap().records;
    global <= 2 && status.sessions == count + global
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
    wait_until("the idle record is removed", async || has_record_count(&node, 1).await).await;
    redis
        .assert_replies(&[
            ("SET sess:deleted0000000000000000000000000 late", "OK"),
            ("GET sess:deleted0000000000000000000000000", "nil"),
        ])
        .await;
    clock.advance_days(2);
    wait_until("both records are removed", async || has_record_count(&node, 0).await).await;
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
    advance_days_until_record_count(&node, &clock, 1).await;
    redis.assert_replies(&[(&format!("GET {KEY}"), "nil"), ("GET plain", "v"), ("TTL plain", "-1")]).await;
}

/// Needs a single-threaded runtime, because only that kind can advance the Tokio clock that schedules the pass.
async fn start_daily_pass(redis: &mut RedisClient) {
    // The pass starts after ten minutes. A further jump would exceed the deadline of one of its writes, and delay it.
    for _ in 0..10 {
        skip_one_minute(redis).await;
    }
}

async fn skip_one_minute(redis: &mut RedisClient) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(61)).await;
    tokio::time::resume();
    assert_eq!(redis.run_inline("GET plain").await, "nil");
}

#[tokio::test]
async fn daily_pass_frees_a_flushed_key_without_ttl() {
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    redis.assert_replies(&[("SET plain v", "OK"), ("FLUSHDB", "OK")]).await;
    start_daily_pass(&mut redis).await;
    assert_eq!(redis.run_inline("GET plain").await, "nil");
    advance_days_until_record_count(&node, &clock, 0).await;
}

/// Creates a sorted set with 16 shards.
async fn add_500_members(redis: &mut RedisClient, key: &str, prefix: &str) {
    let members: Vec<_> = (0..500).map(|number| format!("{number} {prefix}{number}")).collect();
    assert_eq!(redis.run_inline(&format!("ZADD {key} {}", members.join(" "))).await, "500");
}

/// Returns one import request for each live record: first those of the shards, and then the others.
async fn export_keys(node: &TestNode) -> (Vec<export::ImportRequest>, Vec<export::ImportRequest>) {
    let mut client = ExportServiceClient::new(node.channel.clone());
    let mut imports = Vec::new();
    let mut request = export::ExportRequest { namespace: "redis".into(), ..Default::default() };
    while let Ok(mut stream) = client.export(request.clone()).await {
        while let Some(chunk) = stream.get_mut().message().await.unwrap() {
            imports.extend(chunk.records.into_iter().map(|record| export::ImportRequest {
                namespace: "redis".into(),
                lineage: chunk.lineage.clone(),
                fingerprint: chunk.fingerprint.clone(),
                records: vec![record],
                ..Default::default()
            }));
        }
        request.partition += 1;
    }
    imports.into_iter().partition(|import| {
        let record = Session::decode(&import.records[0].state, &DecodeLimits::default()).unwrap();
        record.body().unwrap().sets.contains_key(ROOT_LINK_SET)
    })
}

async fn import_all(node: &TestNode, imports: Vec<export::ImportRequest>) {
    for import in imports {
        let counts =
            ExportServiceClient::new(node.channel.clone()).import(import).await.unwrap().into_inner();
        assert_eq!(counts.merged, 1, "{counts:?}");
    }
}

async fn export_sorted_set() -> (Vec<export::ImportRequest>, Vec<export::ImportRequest>) {
    let (_cluster, node, mut redis, _) = start_node_with_clock().await;
    add_500_members(&mut redis, "index", "old").await;
    export_keys(&node).await
}

#[tokio::test]
async fn daily_pass_spares_shards_whose_key_is_not_restored_yet() {
    let (shards, roots) = export_sorted_set().await;
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    clock.advance_days(40);
    import_all(&node, shards).await;
    add_500_members(&mut redis, "expiring", "old").await;
    assert_eq!(redis.run_inline("EXPIRE expiring 60").await, "1");
    assert_eq!(export_keys(&node).await.0.len(), 32);
    clock.advance_days(1);
    start_daily_pass(&mut redis).await;
    wait_until("the expired key's shards are freed", async || export_keys(&node).await.0.len() <= 16).await;
    import_all(&node, roots).await;
    assert_eq!(redis.run_inline("ZCARD index").await, "500");
}

#[tokio::test]
async fn daily_pass_finishes_on_the_same_day_if_writes_time_out() {
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    // A failure skips only the rest of its partition, so some of the shards must share one.
    for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        add_500_members(&mut redis, key, "old").await;
        assert_eq!(redis.run_inline(&format!("EXPIRE {key} 60")).await, "1");
    }
    clock.advance_days(1);
    for _hour in 0..23 {
        // Each jump exceeds the deadline of the write in flight.
        for _ in 0..60 {
            skip_one_minute(&mut redis).await;
        }
        if export_keys(&node).await.0.is_empty() {
            return;
        }
    }
    panic!("the expired key still has shards");
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_shards_merge_with_members_that_were_added_meanwhile() {
    let (shards, roots) = export_sorted_set().await;
    let (_cluster, node, mut redis, _) = start_node_with_clock().await;
    import_all(&node, roots).await;
    add_500_members(&mut redis, "index", "new").await;
    import_all(&node, shards).await;
    assert_eq!(redis.run_inline("ZCARD index").await, "1000");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_policy_expires_a_sorted_set_only_as_a_whole() {
    let (_cluster, node, mut redis, clock) = start_node_with_clock().await;
    let policy = directory::Policy {
        idle_timeout_ms: Some(3 * DAY_MS),
        tighten_at_once: Some(true),
        ..Default::default()
    };
    let set =
        directory::SetPolicyRequest { namespace: "redis".into(), policy: Some(policy), ..Default::default() };
    DirectoryServiceClient::new(node.channel.clone()).set_policy(set).await.unwrap();
    add_500_members(&mut redis, "index", "old").await;
    for _ in 0..2 {
        clock.advance_days(2);
        redis.assert_replies(&[("ZCARD index", "500"), (&format!("EXPIRE index {TTL_S}"), "1")]).await;
    }
    clock.advance_days(4);
    assert_eq!(redis.run_inline("ZCARD index").await, "0");
}
