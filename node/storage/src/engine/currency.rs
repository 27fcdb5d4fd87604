//! Tracks the deadline until which this node's state is fresh enough to serve. Replication sets the deadline.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;

use super::Engine;

pub(super) struct CurrentUntil {
    /// The deadline on the monotonic clock, in microseconds. It is atomic so that every request can check it
    /// without a lock.
    micros: AtomicU64,
    changes: watch::Sender<Duration>,
}

impl Default for CurrentUntil {
    fn default() -> Self {
        Self { micros: AtomicU64::new(u64::MAX), changes: watch::Sender::new(Duration::MAX) }
    }
}

impl Engine {
    /// Sets the monotonic clock time until which this node's state is fresh enough to serve.
    pub fn set_current_until(&self, until: Duration) {
        let current = &self.shared.current_until;
        current.micros.store(u64::try_from(until.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        current.changes.send_replace(until);
    }

    /// Returns whether this node's state is fresh enough to serve. This is false while the node is catching
    /// up.
    #[must_use]
    pub fn is_current(&self) -> bool {
        let micros = self.shared.current_until.micros.load(Ordering::Relaxed);
        micros == u64::MAX || self.shared.env.clock.monotonic() < Duration::from_micros(micros)
    }

    /// Waits until [`Self::is_current`] returns `wanted`.
    pub async fn wait_current(&self, wanted: bool) {
        let mut changes = self.shared.current_until.changes.subscribe();
        loop {
            let left = changes.borrow_and_update().saturating_sub(self.shared.env.clock.monotonic());
            if left.is_zero() != wanted {
                return;
            }
            tokio::select! {
                // The sender lives as long as this engine.
                _ = changes.changed() => {}
                () = tokio::time::sleep(left), if !left.is_zero() => {}
            }
        }
    }
}
