//! Tests a rolling restart of all nodes while applications keep sending requests.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use sojourn_client::{Changes, Client, Consistency, Durability, SessionId};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::harness::{Cluster, eventually};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
const NODES_PER_REGION: u16 = 3;
const USERS_PER_REGION: usize = 4;
/// The interval in which each user sends four requests. All users together send about 1,000 requests per
/// second.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT_MS: u32 = 30_000;
const REQUESTS_PER_RESTART_MIN: usize = 120;

static REQUEST_COUNT: AtomicUsize = AtomicUsize::new(0);

/// The acknowledged visits, created sessions and failures of one simulated user.
struct UserStats {
    session_id: SessionId,
    acknowledged_visits: i64,
    created_ids: Vec<SessionId>,
    failures: Vec<String>,
}

impl UserStats {
    fn record_outcome<T>(&mut self, operation: &str, outcome: Result<T, sojourn_client::Error>) -> Option<T> {
        REQUEST_COUNT.fetch_add(1, Ordering::Relaxed);
        outcome.map_err(|error| self.failures.push(format!("{operation}: {error}"))).ok()
    }
}

/// Sends requests at a steady rate until `stop` is set.
///
/// The updates wait for an fsync, so that some writes are almost always in flight.
async fn run_user(client: Client, session_id: SessionId, stop: &AtomicBool) -> UserStats {
    let mut stats =
        UserStats { session_id, acknowledged_visits: 0, created_ids: Vec::new(), failures: Vec::new() };
    let session_id = stats.session_id.clone();
    let mut rounds = tokio::time::interval(ROUND_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !stop.load(Ordering::Relaxed) {
        rounds.tick().await;
        let visit = client.update("shop", &session_id, Changes::new().add("visits", 1));
        let visited = visit.durability(Durability::Synced).await;
        stats.acknowledged_visits += i64::from(stats.record_outcome("update", visited).is_some());
        let read = client.get("shop", &session_id).await;
        stats.record_outcome("get", read);
        let touched = client.touch("shop", &session_id).await;
        stats.record_outcome("touch", touched);
        let created = client.create("shop").await;
        let created_id = stats.record_outcome("create", created).map(|created| created.id);
        stats.created_ids.extend(created_id);
    }
    stats
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_fails_no_request_and_duplicates_no_write() {
    static STOP: AtomicBool = AtomicBool::new(false);
    let cluster = Cluster::start(&REGIONS.join(","), NODES_PER_REGION);
    let eu = cluster.client("eu").await;
    let mut users = JoinSet::new();
    for region in REGIONS {
        // Use timeouts so long that no request times out, even on a busy machine.
        let mut config = cluster.client_config(region);
        (config.attempt_timeout_ms, config.request_timeout_ms) = (REQUEST_TIMEOUT_MS, REQUEST_TIMEOUT_MS);
        let client = Client::connect(config).await.unwrap();
        for _ in 0..USERS_PER_REGION {
            let id = client.create("shop").consistency(Consistency::All).await.unwrap().id;
            users.spawn(run_user(client.clone(), id, &STOP));
        }
    }
    for region in REGIONS {
        for number in 1..=NODES_PER_REGION {
            let name = format!("{region}-{number}");
            let target = REQUEST_COUNT.load(Ordering::Relaxed) + REQUESTS_PER_RESTART_MIN;
            tokio::task::block_in_place(|| cluster.cli_ok(&["node", "restart", &name]));
            eventually("the users make progress", || async {
                REQUEST_COUNT.load(Ordering::Relaxed) >= target
            })
            .await;
        }
    }
    STOP.store(true, Ordering::Relaxed);
    let all_stats = users.join_all().await;

    let total_requests = REQUEST_COUNT.load(Ordering::Relaxed);
    let failed: Vec<&String> = all_stats.iter().flat_map(|stats| &stats.failures).collect();
    assert!(failed.is_empty(), "{} of {total_requests} requests failed: {failed:#?}", failed.len());
    eventually("digests match", || async { cluster.digests_agree() }).await;
    for stats in &all_stats {
        let visits = eu.get("shop", &stats.session_id).await.unwrap().session.counter("visits");
        assert_eq!(visits, stats.acknowledged_visits, "each visit must be counted once");
        for batch in stats.created_ids.chunks(256) {
            assert!(eu.batch_get("shop", batch).await.unwrap().iter().all(Result::is_ok));
        }
    }
}
