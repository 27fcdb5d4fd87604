//! The advisory lock that admits one forwarder per database and namespace.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use super::connection::{Connection, IDLE_TIMEOUT_S, STATEMENT_TIMEOUT_S};
use crate::error::ForwardError;

const POLL_INTERVAL_MS: u64 = 200;
/// By this time, the server has closed the connection of a dead forwarder.
const WAIT_MS_MAX: u64 = (STATEMENT_TIMEOUT_S + IDLE_TIMEOUT_S + 5) * 1_000;

const TRY_LOCK: &str = "SELECT pg_try_advisory_lock(hashtextextended('sojourn namespace ' || $1, 0))";
const LAST_COMMIT: &str = "SELECT max(updated_at) FROM sojourn.cursors WHERE namespace = $1";

/// Holds the lock until the connection closes. Waits for a holder that is silent, and fails if it keeps committing.
pub(super) async fn acquire(connection: &Connection, namespace: &str) -> Result<(), ForwardError> {
    let mut commit_times: BTreeSet<Option<SystemTime>> = BTreeSet::new();
    for attempt in 0..WAIT_MS_MAX / POLL_INTERVAL_MS {
        if connection.value(TRY_LOCK, &[&namespace]).await? {
            return Ok(());
        }
        if attempt == 0 {
            tracing::info!("waiting for another PostgreSQL connection to release the namespace's lock");
        }
        commit_times.insert(connection.value(LAST_COMMIT, &[&namespace]).await?);
        // A dead forwarder may have had one commit in flight, but not two.
        if commit_times.len() > 2 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
    Err(ForwardError::Locked(format!(
        "another forwarder is writing the namespace {namespace} to this database"
    )))
}
