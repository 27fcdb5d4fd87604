//! Verifies that a region's sessions match the writes that were acknowledged to the simulated users.

use std::time::Duration;

use sojourn_client::{Client, Error, Read};
use sojourn_toolkit::host;

use super::user::{SessionAnomaly, TrackedSession, VISITS_COUNTER_NAME};
use super::{RegionAnomalies, elapsed_ms};

/// The number of sessions read in one batch request.
const SESSIONS_PER_BATCH_READ: usize = 200;

/// How long to wait for replication to deliver outstanding writes, in milliseconds.
const REPLICATION_TIMEOUT_MS: u64 = 60_000;

/// Reads the simulated users' sessions from the client's region, and counts the sessions that do not match
/// the writes that the cluster acknowledged. Replication may lag, so incorrect sessions are read again until
/// they are correct or `REPLICATION_TIMEOUT_MS` elapses.
pub(super) async fn verify_region(
    client: &Client,
    namespace: &str,
    tracked: &[TrackedSession],
) -> RegionAnomalies {
    let mut anomalies: Vec<(&TrackedSession, SessionAnomaly)> = Vec::new();
    let mut unverified: Vec<&TrackedSession> = tracked.iter().collect();
    let started_at = host::now();
    while !unverified.is_empty() && elapsed_ms(started_at) < REPLICATION_TIMEOUT_MS {
        anomalies = Vec::new();
        for batch in unverified.chunks(SESSIONS_PER_BATCH_READ) {
            anomalies.extend(find_anomalies(client, namespace, batch).await);
        }
        unverified = anomalies.iter().map(|(tracked, _)| *tracked).collect();
        if !unverified.is_empty() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    let count = |kind| anomalies.iter().filter(|(_, seen)| *seen == kind).count();
    RegionAnomalies {
        sessions_with_lost_data: count(SessionAnomaly::LostSessionOrWrite),
        sessions_with_duplicated_write: count(SessionAnomaly::DuplicatedWrite),
        sessions_live_after_logout: count(SessionAnomaly::LiveAfterLogout),
    }
}

async fn find_anomalies<'k>(
    client: &Client,
    namespace: &str,
    batch: &[&'k TrackedSession],
) -> Vec<(&'k TrackedSession, SessionAnomaly)> {
    let ids: Vec<_> = batch.iter().map(|tracked| tracked.id.clone()).collect();
    let Ok(results) = client.batch_get(namespace, &ids).await else {
        // If the read fails, the region has not proved that it has these sessions.
        return batch.iter().map(|tracked| (*tracked, SessionAnomaly::LostSessionOrWrite)).collect();
    };
    let check_session = |(tracked, result): (&&'k TrackedSession, Result<Read, Error>)| {
        let anomaly = match result {
            Ok(found) => tracked.detect_anomaly(Some(found.session.counter(VISITS_COUNTER_NAME))),
            Err(error) if error.is_gone() => tracked.detect_anomaly(None),
            // Any other error proves neither that a session is intact nor that its logout has arrived.
            Err(_) => Some(SessionAnomaly::LostSessionOrWrite),
        };
        Some((*tracked, anomaly?))
    };
    batch.iter().zip(results).filter_map(check_session).collect()
}
