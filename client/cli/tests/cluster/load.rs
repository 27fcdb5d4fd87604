//! A background workload that keeps using sessions while a test changes the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sojourn_client::{CausalToken, Changes, Client, SessionId};
use tokio::task::JoinHandle;

const USERS: usize = 4;

/// A running workload of simulated users. None of their requests may fail.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    users: Vec<JoinHandle<Vec<Kept>>>,
}

/// A session that the workload created, with the acknowledged value of its `visits` counter.
pub(crate) struct Kept {
    pub(crate) id: SessionId,
    pub(crate) visits: i64,
    token: CausalToken,
}

impl Load {
    /// Spawns the user tasks, which create, update and read sessions in a loop.
    pub(crate) fn begin(client: &Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let users = (0..USERS).map(|_| tokio::spawn(work(client.clone(), stop.clone()))).collect();
        Self { stop, users }
    }

    /// Stops the workload and returns the sessions that it created. Panics if any request failed.
    pub(crate) async fn end(self) -> Vec<Kept> {
        self.stop.store(true, Ordering::Relaxed);
        let mut kept = Vec::new();
        for user in self.users {
            kept.extend(user.await.unwrap());
        }
        assert!(kept.len() > 2 * USERS, "nobody did anything");
        kept
    }
}

async fn work(client: Client, stop: Arc<AtomicBool>) -> Vec<Kept> {
    let mut kept: Vec<Kept> = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let created = client.create("shop").changes(Changes::new().add("visits", 1)).await.unwrap();
        kept.push(Kept { id: created.id, visits: 1, token: created.token });
        let turn = kept.len() / 2;
        let earlier = &mut kept[turn];
        let visit = client.update("shop", &earlier.id, Changes::new().add("visits", 1));
        earlier.token = visit.after(&earlier.token).await.unwrap().token;
        earlier.visits += 1;
        let read = client.get("shop", &earlier.id).after(&earlier.token).await.unwrap();
        assert_eq!(read.session.counter("visits"), earlier.visits);
    }
    kept
}

/// Returns whether `client` can read every session, with all of its acknowledged writes.
pub(crate) async fn is_there(client: &Client, kept: &[Kept]) -> bool {
    for one in kept {
        let read = client.get("shop", &one.id).await;
        if !read.is_ok_and(|read| read.session.counter("visits") == one.visits) {
            return false;
        }
    }
    true
}
