//! Verifies that a region's sessions match the writes that were acknowledged to the simulated users.

use std::time::Duration;

use sojourn_client::{Client, Error, Read};
use sojourn_toolkit::host;

use super::user::{Fault, Kept, VISITS};
use super::{Found, since_ms};

/// The number of sessions read in one batch request.
const BATCH: usize = 200;

/// How long to wait for replication to deliver outstanding writes, in milliseconds.
const PATIENCE_MS: u64 = 60_000;

/// Reads all tracked sessions from the client's region and counts the anomalies. Rereads incorrect sessions
/// until they are correct or `REPLICATION_TIMEOUT_MS` elapses.
pub(super) async fn look(client: &Client, namespace: &str, kept: &[Kept]) -> Found {
    let mut wrong: Vec<(&Kept, Fault)> = Vec::new();
    let mut unseen: Vec<&Kept> = kept.iter().collect();
    let began = host::now();
    while !unseen.is_empty() && since_ms(began) < PATIENCE_MS {
        wrong = Vec::new();
        for batch in unseen.chunks(BATCH) {
            wrong.extend(faults(client, namespace, batch).await);
        }
        unseen = wrong.iter().map(|(kept, _)| *kept).collect();
        if !unseen.is_empty() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    let count = |fault| wrong.iter().filter(|(_, seen)| *seen == fault).count();
    Found { lost: count(Fault::Lost), doubled: count(Fault::Doubled), back: count(Fault::Back) }
}

async fn faults<'k>(client: &Client, namespace: &str, batch: &[&'k Kept]) -> Vec<(&'k Kept, Fault)> {
    let ids: Vec<_> = batch.iter().map(|kept| kept.id.clone()).collect();
    let Ok(answers) = client.batch_get(namespace, &ids).await else {
        // If the read fails, the region has not proved that it has these sessions.
        return batch.iter().map(|kept| (*kept, Fault::Lost)).collect();
    };
    let judge = |(kept, answer): (&&'k Kept, Result<Read, Error>)| {
        let fault = match answer {
            Ok(found) => kept.judge(Some(found.session.counter(VISITS))),
            Err(error) if error.is_gone() => kept.judge(None),
            // Any other error proves neither that a session is intact nor that its logout has arrived.
            Err(_) => Some(Fault::Lost),
        };
        Some((*kept, fault?))
    };
    batch.iter().zip(answers).filter_map(judge).collect()
}
