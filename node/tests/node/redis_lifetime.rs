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

use crate::redis::{Redis, listening};
use crate::support::nodes::{TestNode, World, assert_refused, free_address, until};

const DAY_MS: u64 = 86_400_000;
const KEY: &str = "sess:8Zq0V1n0Jm2lq7a9dXk3Tb5cWn7eYp2g";
/// The number of records that always remain: only the marker for the switch to data format 6.
const MARKERS: u64 = 1;
/// Flask's default session lifetime of 31 days, in seconds.
const TTL_S: u64 = 2_678_400;

/// The system clock, with a wall time that the test can advance by whole days.
#[derive(Default)]
struct Calendar {
    real: SystemClock,
    ahead_ms: AtomicU64,
}

impl Calendar {
    fn pass_days(&self, days: u64) {
        self.ahead_ms.fetch_add(days * DAY_MS, Ordering::SeqCst);
    }
}

impl Clock for Calendar {
    fn wall_ms(&self) -> u64 {
        self.real.wall_ms() + self.ahead_ms.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }
}

async fn start() -> (World, TestNode, Redis, Arc<Calendar>) {
    let (world, address, calendar) =
        (World::new(&[("eu", "eu-1")]), free_address(), Arc::new(Calendar::default()));
    let env = Environment { clock: calendar.clone(), ..Environment::real() };
    // One test advances the runtime's clock by 15 minutes. With the default timeout, an in-flight write would
    // then look like a stalled disk.
    let engine = "[engine]\nsweep_interval_ms = 500\ndisk_timeout_ms = 3600000\n";
    let node = world.start_in(env, 0, &format!("{engine}{}", listening(&address))).await;
    (world, node, Redis::connect(&address).await, calendar)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_in_use_lives_on_stays_listed_and_its_logout_is_final() {
    const VALUE: &str = r#"{"passport":{"user":"ada"}}"#;
    let (_world, node, mut redis, calendar) = start().await;
    let mut users = DirectoryServiceClient::new(node.channel.clone());
    let (save, touch) = (format!("SET {KEY} '{VALUE}' EX {TTL_S}"), format!("EXPIRE {KEY} {TTL_S}"));
    assert_eq!(redis.ask(&save).await, "OK");
    for month in 1..=14 {
        calendar.pass_days(30);
        redis.assert_all(&[(&format!("GET {KEY}"), VALUE), (&touch, "1")]).await;
        let list = directory::ListSessionsRequest { namespace: "redis".into(), principal: "ada".into() };
        assert_eq!(users.list_sessions(list).await.unwrap().into_inner().sessions.len(), 1, "month {month}");
    }
    let (namespace, principal) = ("redis".into(), "ada".into());
    users
        .end_all_sessions(directory::EndAllSessionsRequest { namespace, principal, ..Default::default() })
        .await
        .unwrap();
    assert_eq!(redis.ask(&save).await, "OK");
    for _ in 0..8 {
        redis.assert_all(&[(&touch, "0"), (&format!("GET {KEY}"), "nil")]).await;
        calendar.pass_days(30);
    }
    until("all records are gone", async || node.status().await.unwrap().sessions == MARKERS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_is_remembered_for_90_days() {
    let (_world, node, mut redis, calendar) = start().await;
    redis
        .assert_all(&[("SET sess:idle v EX 60", "OK"), ("SET sess:deleted0000000000000000000000000 v", "OK")])
        .await;
    calendar.pass_days(80);
    assert_eq!(redis.ask("DEL sess:deleted0000000000000000000000000").await, "1");
    calendar.pass_days(89);
    until("the idle one is gone", async || node.status().await.unwrap().sessions == MARKERS + 1).await;
    redis
        .assert_all(&[
            ("SET sess:deleted0000000000000000000000000 late", "OK"),
            ("GET sess:deleted0000000000000000000000000", "nil"),
        ])
        .await;
    calendar.pass_days(2);
    until("both are gone", async || node.status().await.unwrap().sessions == MARKERS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_sets_an_absolute_end_and_grpc_clients_always_have_one() {
    let (_world, node, mut redis, calendar) = start().await;
    let policy = Some(directory::Policy { absolute_timeout_ms: Some(90 * DAY_MS), ..Default::default() });
    let set = directory::SetPolicyRequest { namespace: "redis".into(), policy, ..Default::default() };
    DirectoryServiceClient::new(node.channel.clone()).set_policy(set).await.unwrap();
    for read in ["v", "nil"] {
        assert_eq!(redis.ask(&format!("SET {KEY} v")).await, "OK");
        calendar.pass_days(50);
        assert_eq!(redis.ask(&format!("GET {KEY}")).await, read);
    }
    let create = pb::CreateRequest { namespace: "shop".into(), open_ended: true, ..Default::default() };
    assert_refused(node.sessions().create(create).await, Code::InvalidArgument, "INVALID_FIELD");
}

/// Uses a single-threaded runtime, because only that kind can advance the Tokio clock that schedules the
/// daily background pass.
#[tokio::test]
async fn a_logout_of_a_key_without_a_ttl_outlasts_the_record_of_the_logout() {
    let (_world, node, mut redis, calendar) = start().await;
    let save = format!(r#"SET {KEY} '{{"passport":{{"user":"ada"}}}}'"#);
    redis.assert_all(&[(&save, "OK"), (&format!("TTL {KEY}"), "-1"), ("SET plain v", "OK")]).await;
    let (namespace, principal) = ("redis".into(), "ada".into());
    let end = directory::EndAllSessionsRequest { namespace, principal, ..Default::default() };
    DirectoryServiceClient::new(node.channel.clone()).end_all_sessions(end).await.unwrap();
    let has_tombstone = async || {
        let get = pb::GetRequest { namespace: "redis".into(), session_id: KEY.into(), ..Default::default() };
        let denial = node.sessions().get(get).await.unwrap_err().get_details_error_info().unwrap();
        denial.metadata.contains_key("revoked_at_ms")
    };
    assert!(!has_tombstone().await);
    for _ in 0..15 {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(61)).await;
        tokio::time::resume();
        assert_eq!(redis.ask(&format!("GET {KEY}")).await, "nil");
    }
    // The background pass must give the key a tombstone before the global logout's record expires.
    until("the key has its own tombstone", has_tombstone).await;
    calendar.pass_days(400);
    until("only the plain key is left", async || node.status().await.unwrap().sessions == MARKERS + 1).await;
    redis.assert_all(&[(&format!("GET {KEY}"), "nil"), ("GET plain", "v"), ("TTL plain", "-1")]).await;
}
