//! Retries logouts in the background while the regions that may have the session are unreachable.
//!
//! `tower-sessions` also deletes a session at login, with an ID that was never stored if the visitor is new.
//! Such a login must not fail because another region is unreachable. The store cannot distinguish that case
//! from a real logout. It therefore reports success for both, and retries the revocation until a node can
//! apply it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tracing::Instrument;

use super::DELETE_REVOCATION_REASON;
use crate::client::Client;
use crate::error::Error;
use crate::model::SessionId;
use crate::retry::is_permanent_rejection;
use crate::runtime;

/// The maximum number of logouts that are retried concurrently. With one retry per logout every 5 seconds,
/// this limits the retries to 205 requests per second.
const PENDING_LOGOUTS_MAX: usize = 1_024;

/// The delay before each retry of a logout.
const LOGOUT_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of retries per logout. With one retry every 5 seconds, they last ten minutes.
const RETRIES_PER_LOGOUT_MAX: usize = 120;

/// Runs a bounded number of background logout retries. All clones of a store share the limit.
pub(super) struct LogoutRetrier(Arc<Semaphore>);

impl Default for LogoutRetrier {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(PENDING_LOGOUTS_MAX)))
    }
}

impl LogoutRetrier {
    /// Spawns a task that retries a logout until a node gives a definitive response. Drops the logout with a
    /// warning if too many are pending.
    pub(super) fn spawn_retry(&self, client: Client, namespace: String, id: SessionId) {
        let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() else {
            tracing::warn!("dropped a logout: too many logouts are waiting for unreachable regions");
            return;
        };
        let task = async move {
            let _permit = permit;
            for _ in 0..RETRIES_PER_LOGOUT_MAX {
                tokio::time::sleep(LOGOUT_RETRY_INTERVAL).await;
                match client.revoke(&namespace, &id, DELETE_REVOCATION_REASON).await {
                    Err(error) if !should_stop_retrying(&error) => {}
                    _ => return,
                }
            }
            tracing::warn!("gave up on a logout: regions that may have the session are still unreachable");
        };
        runtime::spawn(task.in_current_span());
    }
}

/// Returns true if a logout that failed with `error` should not be retried, because the session has already
/// ended or every node would reject the request. After any other error, including a timeout, the session may
/// still be live.
fn should_stop_retrying(error: &Error) -> bool {
    error.is_gone() || is_permanent_rejection(error) || matches!(error, Error::Partial(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Details;

    #[test]
    fn only_definitive_errors_stop_retries() {
        let details = Details::from_message("");
        let inconclusive = [
            Error::DeadlineExceeded,
            Error::NotYet(details.clone()),
            Error::Unavailable(details.clone()),
            Error::Overloaded(details.clone()),
            Error::Server(details.clone()),
            Error::Protocol(details.clone()),
        ];
        assert!(inconclusive.iter().all(|error| !should_stop_retrying(error)));
        let definitive = [Error::NotFound, Error::Revoked(details.clone()), Error::PermissionDenied(details)];
        assert!(definitive.iter().all(should_stop_retrying));
    }
}
