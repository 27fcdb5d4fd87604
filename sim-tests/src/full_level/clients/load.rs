//! Sends many concurrent requests while an overload fault targets the region.

use std::time::Duration;

use sojourn_client::{Changes, Client, SessionId};

use super::Clients;

/// The number of concurrent request loops.
const CALLERS: u32 = 32;
/// A separate namespace, so that the load does not affect the plan's sessions.
const NAMESPACE: &str = "load";
const PAUSE: Duration = Duration::from_millis(10);
/// The number of nonexistent session IDs in each batch read.
const MADE_UP: u32 = 100;

/// Generates load whenever an overload fault targets this region.
#[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
pub(super) async fn make(shared: Clients) {
    let mut overload = shared.board.overload.subscribe();
    let mut client = None;
    loop {
        let region = shared.region;
        if overload.wait_for(|loaded| *loaded == Some(region)).await.is_err() {
            return;
        }
        let client = match &client {
            Some(client) => Client::clone(client),
            None => client.insert(shared.connect(0, 0x10ad).await).clone(),
        };
        let mut callers: Vec<_> =
            (0..CALLERS).map(|_| tokio::spawn(call(shared.clone(), client.clone()))).collect();
        callers.push(tokio::spawn(show_made_up_ids(shared.clone(), client.clone())));
        for caller in callers {
            // Ignore the result, because a panic in a worker already ends the simulation.
            let _ = caller.await;
        }
    }
}

/// Reads nonexistent sessions until the overload ends. Each read causes a lookup on the other replicas.
async fn show_made_up_ids(shared: Clients, client: Client) {
    let mut shown = 0;
    while *shared.board.overload.borrow() == Some(shared.region) {
        let ids: Vec<SessionId> = (shown..shown + MADE_UP).map(|it| format!("nobody-{it}").into()).collect();
        shown += MADE_UP;
        // The results do not matter. These reads only compete with the other requests.
        drop(client.batch_get(NAMESPACE, &ids).await);
        tokio::time::sleep(PAUSE).await;
    }
}

async fn call(shared: Clients, client: Client) {
    let mut session = None;
    while *shared.board.overload.borrow() == Some(shared.region) {
        let answered = match &session {
            None => {
                let made = client.create(NAMESPACE).await;
                session = made.as_ref().ok().map(|made| made.id.clone());
                made.is_ok()
            }
            Some(id) => client.update(NAMESPACE, id, Changes::new().add("n", 1)).await.is_ok(),
        };
        if answered {
            shared.board.state.lock().load_answers += 1;
        }
        // Always sleep, or requests that fail immediately would keep simulated time from advancing.
        tokio::time::sleep(PAUSE).await;
    }
}
