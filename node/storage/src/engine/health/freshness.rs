//! Tracks the deadline until which this node's state is fresh enough to serve. Replication sets the deadline.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;

use super::HealthMonitor;

/// The time until which this node's data counts as fresh enough to serve requests. Replication sets this
/// deadline.
pub(in crate::engine) struct CaughtUpStatusExpiry {
    /// The deadline on the monotonic clock, in microseconds. It is atomic so that every request can check it
    /// without a lock.
    deadline_micros: AtomicU64,
    deadline_sender: watch::Sender<Duration>,
}

impl Default for CaughtUpStatusExpiry {
    fn default() -> Self {
        Self { deadline_micros: AtomicU64::new(u64::MAX), deadline_sender: watch::Sender::new(Duration::MAX) }
    }
}

impl HealthMonitor {
    /// Sets the time until which this node counts as caught up with its peers, and may serve requests.
    /// `until` is a reading of the monotonic clock.
    pub fn allow_serving_until(&self, until: Duration) {
        let deadline = &self.shared.caught_up_status_expiry;
        deadline
            .deadline_micros
            .store(u64::try_from(until.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        deadline.deadline_sender.send_replace(until);
    }

    /// Returns whether this node's replicated data is fresh enough to serve requests.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        let micros = self.shared.caught_up_status_expiry.deadline_micros.load(Ordering::Relaxed);
        micros == u64::MAX || self.shared.env.clock.monotonic() < Duration::from_micros(micros)
    }

    /// Waits until [`Self::is_caught_up`] equals `should_be_caught_up`. Pass `true` to wait for this node to
    /// catch up with its peers, or `false` to wait for it to fall behind.
    pub async fn wait_until_caught_up_or_behind(&self, should_be_caught_up: bool) {
        let mut changes = self.shared.caught_up_status_expiry.deadline_sender.subscribe();
        loop {
            let remaining = changes.borrow_and_update().saturating_sub(self.shared.env.clock.monotonic());
            if remaining.is_zero() != should_be_caught_up {
                return;
            }
            tokio::select! {
                // The sender lives as long as this engine.
                _ = changes.changed() => {}
                () = tokio::time::sleep(remaining), if !remaining.is_zero() => {}
            }
        }
    }
}
