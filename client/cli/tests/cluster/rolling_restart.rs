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
const ROUND: Duration = Duration::from_millis(50);
const PATIENCE_MS: u32 = 30_000;

/// The request counts, created sessions and failures of one simulated user.
struct Tally {
    id: SessionId,
    calls: usize,
    visits: i64,
    made: Vec<SessionId>,
    failed: Vec<String>,
}

impl Tally {
    fn took<T>(&mut self, what: &str, outcome: Result<T, sojourn_client::Error>) -> Option<T> {
        self.calls += 1;
        outcome.map_err(|error| self.failed.push(format!("{what}: {error}"))).ok()
    }
}

/// Sends requests at a steady rate until `stop` is set.
///
/// The updates wait for an fsync, so that some writes are almost always in flight.
async fn visit(client: Client, id: SessionId, stop: &AtomicBool) -> Tally {
    let mut tally = Tally { id, calls: 0, visits: 0, made: Vec::new(), failed: Vec::new() };
    let id = tally.id.clone();
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !stop.load(Ordering::Relaxed) {
        rounds.tick().await;
        let visit = client.update("shop", &id, Changes::new().add("visits", 1));
        let visited = visit.durability(Durability::Synced).await;
        tally.visits += i64::from(tally.took("update", visited).is_some());
        let read = client.get("shop", &id).await;
        tally.took("get", read);
        let touched = client.touch("shop", &id).await;
        tally.took("touch", touched);
        let created = client.create("shop").await;
        let made = tally.took("create", created).map(|created| created.id);
        tally.made.extend(made);
    }
    tally
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_of_nine_nodes_fails_no_call_and_no_write_comes_twice() {
    static STOP: AtomicBool = AtomicBool::new(false);
    let cluster = Cluster::up(&REGIONS.join(","), NODES_PER_REGION);
    let eu = cluster.client("eu").await;
    let mut users = JoinSet::new();
    for region in REGIONS {
        // Use timeouts so long that no request times out, even on a busy machine.
        let mut config = cluster.config(region);
        (config.attempt_timeout_ms, config.request_timeout_ms) = (PATIENCE_MS, PATIENCE_MS);
        let client = Client::connect(config).await.unwrap();
        for _ in 0..USERS_PER_REGION {
            let id = client.create("shop").consistency(Consistency::All).await.unwrap().id;
            users.spawn(visit(client.clone(), id, &STOP));
        }
    }
    for region in REGIONS {
        for number in 1..=NODES_PER_REGION {
            let name = format!("{region}-{number}");
            tokio::task::block_in_place(|| cluster.command(&["node", "restart", &name]));
        }
    }
    STOP.store(true, Ordering::Relaxed);
    let tallies = users.join_all().await;

    let calls: usize = tallies.iter().map(|tally| tally.calls).sum();
    let failed: Vec<&String> = tallies.iter().flat_map(|tally| &tally.failed).collect();
    assert!(failed.is_empty(), "{} of {calls} calls failed: {failed:#?}", failed.len());
    assert!(calls > 1_000, "{calls} calls are no load");
    eventually("digests agree", || async { cluster.digests_agree() }).await;
    for tally in &tallies {
        let visits = eu.get("shop", &tally.id).await.unwrap().session.counter("visits");
        assert_eq!(visits, tally.visits, "each visit counts once");
        for made in tally.made.chunks(256) {
            assert!(eu.batch_get("shop", made).await.unwrap().iter().all(Result::is_ok));
        }
    }
}
