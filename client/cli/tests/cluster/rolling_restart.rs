//! Tests a rolling restart of all nodes while applications keep sending requests.

use std::sync::atomic::{AtomicBool, Ordering};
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

/// The request counts, created sessions and failures of one simulated user.
struct UserStats {
    session_id: SessionId,
    request_count: usize,
    acknowledged_visits: i64,
    created_ids: Vec<SessionId>,
    failures: Vec<String>,
}

impl UserStats {
    fn record_outcome<T>(&mut self, operation: &str, outcome: Result<T, sojourn_client::Error>) -> Option<T> {
        self.request_count += 1;
        outcome.map_err(|error| self.failures.push(format!("{operation}: {error}"))).ok()
    }
}

/// Sends requests at a steady rate until `stop` is set.
///
/// The updates wait for an fsync, so that some writes are almost always in flight.
async fn run_user(client: Client, session_id: SessionId, stop: &AtomicBool) -> UserStats {
    let mut stats = UserStats {
        session_id,
        request_count: 0,
        acknowledged_visits: 0,
        created_ids: Vec::new(),
        failures: Vec::new(),
    };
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
            tokio::task::block_in_place(|| cluster.cli_ok(&["node", "restart", &name]));
        }
    }
    STOP.store(true, Ordering::Relaxed);
    let all_stats = users.join_all().await;

    let total_requests: usize = all_stats.iter().map(|stats| stats.request_count).sum();
    let failed: Vec<&String> = all_stats.iter().flat_map(|stats| &stats.failures).collect();
    assert!(failed.is_empty(), "{} of {total_requests} requests failed: {failed:#?}", failed.len());
    assert!(total_requests > 1_000, "only {total_requests} requests were sent");
    eventually("digests match", || async { cluster.digests_agree() }).await;
    for stats in &all_stats {
        let visits = eu.get("shop", &stats.session_id).await.unwrap().session.counter("visits");
        assert_eq!(visits, stats.acknowledged_visits, "each visit must be counted once");
        for batch in stats.created_ids.chunks(256) {
            assert!(eu.batch_get("shop", batch).await.unwrap().iter().all(Result::is_ok));
        }
    }
}
