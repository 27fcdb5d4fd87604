//! A background workload that keeps using sessions while a test changes the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sojourn_client::{CausalToken, Changes, Client, SessionId};
use tokio::task::JoinHandle;

const USER_COUNT: usize = 4;

/// A running workload of simulated users. None of their requests may fail.
pub(crate) struct Workload {
    stop: Arc<AtomicBool>,
    users: Vec<JoinHandle<Vec<TrackedSession>>>,
}

/// A session that the workload created, with the acknowledged value of its `visits` counter.
pub(crate) struct TrackedSession {
    pub(crate) id: SessionId,
    pub(crate) visits: i64,
    token: CausalToken,
}

impl Workload {
    /// Spawns the user tasks, which create, update and read sessions in a loop.
    pub(crate) fn start(client: &Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let users = (0..USER_COUNT).map(|_| tokio::spawn(run_user(client.clone(), stop.clone()))).collect();
        Self { stop, users }
    }

    /// Stops the workload and returns the sessions that it created. Panics if any request failed.
    pub(crate) async fn finish(self) -> Vec<TrackedSession> {
        self.stop.store(true, Ordering::Relaxed);
        let mut sessions = Vec::new();
        for user in self.users {
            sessions.extend(user.await.unwrap());
        }
        assert!(sessions.len() > 2 * USER_COUNT, "the workload created too few sessions");
        sessions
    }
}

async fn run_user(client: Client, stop: Arc<AtomicBool>) -> Vec<TrackedSession> {
    let mut sessions: Vec<TrackedSession> = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let created = client.create("shop").changes(Changes::new().add("visits", 1)).await.unwrap();
        sessions.push(TrackedSession { id: created.id, visits: 1, token: created.token });
        let index = sessions.len() / 2;
        let earlier = &mut sessions[index];
        let visit = client.update("shop", &earlier.id, Changes::new().add("visits", 1));
        earlier.token = visit.after(&earlier.token).await.unwrap().token;
        earlier.visits += 1;
        let read = client.get("shop", &earlier.id).after(&earlier.token).await.unwrap();
        assert_eq!(read.session.counter("visits"), earlier.visits);
    }
    sessions
}

/// Returns whether `client` can read every session, with all of its acknowledged writes.
pub(crate) async fn has_all_writes(client: &Client, sessions: &[TrackedSession]) -> bool {
    for tracked in sessions {
        let read = client.get("shop", &tracked.id).await;
        if !read.is_ok_and(|read| read.session.counter("visits") == tracked.visits) {
            return false;
        }
    }
    true
}
