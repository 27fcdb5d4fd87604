//! Sends many concurrent requests while an overload fault targets the region.

use std::time::Duration;

use sojourn_client::{Changes, Client, SessionId};

use super::ClientContext;

/// The number of tasks that send requests concurrently during an overload fault.
const LOAD_WORKER_COUNT: u32 = 32;
/// The namespace for overload traffic. It is separate, so that this traffic does not change the sessions that
/// the invariants check.
const LOAD_NAMESPACE: &str = "load";
const PAUSE_BETWEEN_REQUESTS: Duration = Duration::from_millis(10);
/// The number of nonexistent session IDs in each batch read.
const UNKNOWN_IDS_PER_BATCH: u32 = 100;

/// Generates load whenever an overload fault targets this region.
#[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
pub(super) async fn run_load_generator(context: ClientContext) {
    let mut overload = context.shared_state.overloaded_region.subscribe();
    let mut client = None;
    loop {
        let region = context.region_index;
        if overload.wait_for(|loaded| *loaded == Some(region)).await.is_err() {
            return;
        }
        let client = match &client {
            Some(client) => Client::clone(client),
            None => client.insert(context.connect_client(0, 0x10ad).await).clone(),
        };
        let mut workers: Vec<_> = (0..LOAD_WORKER_COUNT)
            .map(|_| tokio::spawn(run_load_worker(context.clone(), client.clone())))
            .collect();
        workers.push(tokio::spawn(read_unknown_ids(context.clone(), client.clone())));
        for worker in workers {
            // Ignore the result, because a panic in a worker already ends the simulation.
            let _ = worker.await;
        }
    }
}

/// Reads nonexistent sessions until the overload fault ends. Each read is expensive, because the node queries
/// the other replicas before it reports a session as unknown.
async fn read_unknown_ids(context: ClientContext, client: Client) {
    let mut next_index = 0;
    while *context.shared_state.overloaded_region.borrow() == Some(context.region_index) {
        let ids: Vec<SessionId> = (next_index..next_index + UNKNOWN_IDS_PER_BATCH)
            .map(|it| format!("nobody-{it}").into())
            .collect();
        next_index += UNKNOWN_IDS_PER_BATCH;
        // The results do not matter. These reads only compete with the other requests.
        drop(client.batch_get(LOAD_NAMESPACE, &ids).await);
        tokio::time::sleep(PAUSE_BETWEEN_REQUESTS).await;
    }
}

async fn run_load_worker(context: ClientContext, client: Client) {
    let mut session = None;
    while *context.shared_state.overloaded_region.borrow() == Some(context.region_index) {
        let succeeded = match &session {
            None => {
                let created = client.create(LOAD_NAMESPACE).await;
                session = created.as_ref().ok().map(|created| created.id.clone());
                created.is_ok()
            }
            Some(id) => client.update(LOAD_NAMESPACE, id, Changes::new().add("n", 1)).await.is_ok(),
        };
        if succeeded {
            context.shared_state.progress.lock().successful_overload_request_count += 1;
        }
        // Always sleep, or requests that fail immediately would keep simulated time from advancing.
        tokio::time::sleep(PAUSE_BETWEEN_REQUESTS).await;
    }
}
