//! Applies backpressure from replication: local writes wait while a replica in this region is too far behind.
//!
//! Revocations, writes to the global partition and entries from peers are never throttled.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_model::command::Command;
use sojourn_model::session::Key;

use crate::engine::health::HealthMonitor;
use crate::engine::shared::EngineShared;

impl HealthMonitor {
    /// Makes local writes wait until the monotonic clock reaches `until`. Each call replaces the previous
    /// deadline, and `Duration::ZERO` lets the waiting writes proceed immediately.
    pub fn throttle_writes_until(&self, until: Duration) {
        let throttle = &self.shared.write_throttle;
        throttle
            .throttled_until_us
            .store(u64::try_from(until.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        if until.is_zero() {
            throttle.throttling_ended_notify.notify_waiters();
        }
    }
}

impl EngineShared {
    /// Returns how much longer `command` must wait, or `None` if it is not throttled.
    pub(super) fn remaining_throttle_time(&self, key: Key, command: &Command) -> Option<Duration> {
        let until_us = self.write_throttle.throttled_until_us.load(Ordering::Relaxed);
        if until_us == 0 || Self::is_urgent(key, command) {
            return None;
        }
        Duration::from_micros(until_us)
            .checked_sub(self.env.clock.monotonic())
            .filter(|remaining| !remaining.is_zero())
    }

    pub(super) async fn wait_while_throttled(&self, key: Key, command: &Command) {
        if self.remaining_throttle_time(key, command).is_none() {
            return;
        }
        self.event_counters.throttled_writes.fetch_add(1, Ordering::Relaxed);
        let _waiting = self.disk_backlog.add_operation();
        loop {
            // Create the future before checking, so that a release in between is not missed.
            let released = self.write_throttle.throttling_ended_notify.notified();
            let Some(remaining) = self.remaining_throttle_time(key, command) else { return };
            // A released writer proceeds even if the throttle is set again. Otherwise, newer writers could
            // starve it.
            if tokio::time::timeout(remaining, released).await.is_ok() {
                return;
            }
        }
    }
}
