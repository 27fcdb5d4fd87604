//! Backpressure from replication: local writes wait while a replica of this region has too large a backlog.
//!
//! Revocations and writes to the global partition never wait here, and neither do entries from peers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sojourn_model::command::{Command, KeyAction};
use sojourn_model::session::Partition;
use tokio::sync::Notify;

use crate::engine::Engine;
use crate::engine::shared::Shared;

#[derive(Default)]
pub(in crate::engine) struct Throttle {
    /// On the monotonic clock, in microseconds; 0: writes are not throttled.
    until_us: AtomicU64,
    changed: Notify,
}

impl Engine {
    /// Makes local writes wait until a time on the monotonic clock, or until the next call. Zero releases them.
    pub fn throttle(&self, until: Duration) {
        let throttle = &self.shared.throttle;
        throttle.until_us.store(u64::try_from(until.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        if until.is_zero() {
            throttle.changed.notify_waiters();
        }
    }
}

impl Shared {
    /// How long a command must still wait, if it must.
    pub(super) fn throttled_for(&self, partition: Partition, command: &Command) -> Option<Duration> {
        let until_us = self.throttle.until_us.load(Ordering::Relaxed);
        if until_us == 0
            || ends_session(command)
            || partition == Partition::global(self.config.partition_count)
        {
            return None;
        }
        Duration::from_micros(until_us).checked_sub(self.env.clock.monotonic()).filter(|left| !left.is_zero())
    }

    pub(super) async fn wait_for_replicas(&self, partition: Partition, command: &Command) {
        if self.throttled_for(partition, command).is_none() {
            return;
        }
        self.counters.throttled_writes.fetch_add(1, Ordering::Relaxed);
        loop {
            // Created before the check, so that a release in between is not missed.
            let released = self.throttle.changed.notified();
            let Some(left) = self.throttled_for(partition, command) else { return };
            // A released writer goes ahead even if the throttle is set again, or newer writers could starve it.
            if tokio::time::timeout(left, released).await.is_ok() {
                return;
            }
        }
    }
}

fn ends_session(command: &Command) -> bool {
    match command {
        Command::Revoke { .. } => true,
        Command::Key(write) => matches!(write.action, KeyAction::Delete { .. }),
        _ => false,
    }
}
