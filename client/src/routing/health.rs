//! Tracks a node's health from the outcomes of this client's requests.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

const FAILED_NODE_COOLDOWN_BASE_MS: u64 = 100;
const FAILED_NODE_COOLDOWN_MAX_MS: u64 = 10_000;

/// A node's recent failures, and the cooldown during which the client avoids that node.
///
/// The cooldown starts at 100 ms and doubles with each consecutive failure, up to 10 s. Failures during a
/// cooldown do not count again. All times are measured from the client's start.
#[derive(Debug, Default)]
pub(crate) struct NodeHealth {
    consecutive_failures: AtomicU32,
    cooldown_until_ms: AtomicU64,
    trials_in_flight: AtomicU32,
}

/// A request that finds out whether a failed node has recovered.
pub(crate) struct Trial<'h>(&'h NodeHealth);

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        self.0.trials_in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

impl NodeHealth {
    /// Returns a penalty that steers requests away from this node if it has failed recently. The penalty is 0
    /// if the node may be used, and otherwise its number of consecutive failures.
    ///
    /// Requests that can fail over (`can_retry_elsewhere`) return to a failed node sooner than other
    /// requests, because they can safely test whether it has recovered.
    pub(crate) fn routing_penalty(&self, can_retry_elsewhere: bool, now: impl FnOnce() -> Duration) -> u32 {
        let is_eligible =
            if can_retry_elsewhere { self.is_out_of_cooldown(now) } else { self.has_no_recent_failure(now) };
        let is_on_trial = self.trials_in_flight.load(Ordering::Relaxed) > 0;
        if is_eligible && !is_on_trial { 0 } else { self.consecutive_failures.load(Ordering::Relaxed) }
    }

    /// If the node has failed, keeps other requests away while this one is in flight. A node that is still frozen
    /// then delays one request per cooldown.
    pub(crate) fn start_trial(&self) -> Option<Trial<'_>> {
        (self.consecutive_failures.load(Ordering::Relaxed) > 0).then(|| {
            self.trials_in_flight.fetch_add(1, Ordering::Relaxed);
            Trial(self)
        })
    }

    /// Returns true if the client may use the node, because it has not failed or its cooldown after a failure
    /// has ended. `now` is called only if the node has failed, which keeps the common case cheap.
    pub(crate) fn is_out_of_cooldown(&self, now: impl FnOnce() -> Duration) -> bool {
        self.consecutive_failures.load(Ordering::Relaxed) == 0
            || self.cooldown_until_ms.load(Ordering::Relaxed) <= duration_to_ms(now())
    }

    /// Returns true if the last request to the node succeeded, or if the backoff after its last failure ended
    /// at least `FAILED_NODE_COOLDOWN_MAX_MS` ago.
    fn has_no_recent_failure(&self, now: impl FnOnce() -> Duration) -> bool {
        self.consecutive_failures.load(Ordering::Relaxed) == 0
            || self.cooldown_until_ms.load(Ordering::Relaxed).saturating_add(FAILED_NODE_COOLDOWN_MAX_MS)
                <= duration_to_ms(now())
    }

    /// Records a successful response, after which the client no longer avoids the node.
    pub(crate) fn record_success(&self) {
        // Check before storing, so that successful requests do not contend on a shared cache line.
        if self.consecutive_failures.load(Ordering::Relaxed) != 0 {
            self.consecutive_failures.store(0, Ordering::Relaxed);
        }
    }

    /// Records a failure, and starts or extends the cooldown during which the client avoids the node. The
    /// cooldown lasts at least `retry_after_ms`, the delay that the node requested.
    pub(crate) fn record_failure(&self, now: Duration, retry_after_ms: u32) {
        // One outage fails many concurrent requests. Count only the first of them, or the cooldown would jump
        // to its maximum.
        let is_new_failure = self.is_out_of_cooldown(|| now);
        let failures = match is_new_failure {
            true => self.consecutive_failures.fetch_add(1, Ordering::Relaxed),
            false => self.consecutive_failures.load(Ordering::Relaxed).saturating_sub(1),
        };
        let failures = failures.min(16);
        let cooldown_ms = (FAILED_NODE_COOLDOWN_BASE_MS << failures)
            .min(FAILED_NODE_COOLDOWN_MAX_MS)
            .max(u64::from(retry_after_ms));
        self.cooldown_until_ms.fetch_max(duration_to_ms(now).saturating_add(cooldown_ms), Ordering::Relaxed);
    }
}

fn duration_to_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_usable_at(health: &NodeHealth, ms: u64) -> bool {
        health.is_out_of_cooldown(|| Duration::from_millis(ms))
    }

    #[test]
    fn consecutive_failures_double_cooldown_and_success_resets_it() {
        let health = NodeHealth::default();
        assert!(is_usable_at(&health, 0));
        health.record_failure(Duration::ZERO, 0);
        assert!(!is_usable_at(&health, 99));
        assert!(is_usable_at(&health, 100));
        health.record_failure(Duration::from_millis(100), 0);
        assert!(!is_usable_at(&health, 299));
        assert!(is_usable_at(&health, 300));
        health.record_success();
        assert!(is_usable_at(&health, 0));
    }

    #[test]
    fn concurrent_failures_count_once() {
        let health = NodeHealth::default();
        (0..50).for_each(|ms| health.record_failure(Duration::from_millis(ms), 0));
        assert!(is_usable_at(&health, 150));
        health.record_failure(Duration::from_millis(150), 0);
        assert!(!is_usable_at(&health, 349));
        assert!(is_usable_at(&health, 350));
    }

    #[test]
    fn recently_failed_node_is_usable_before_it_is_stable() {
        let health = NodeHealth::default();
        health.record_failure(Duration::ZERO, 0);
        assert!(is_usable_at(&health, 100) && !health.has_no_recent_failure(|| Duration::from_millis(100)));
        assert!(health.has_no_recent_failure(|| Duration::from_millis(100 + FAILED_NODE_COOLDOWN_MAX_MS)));
        health.record_success();
        assert!(health.has_no_recent_failure(|| Duration::ZERO));
    }

    #[test]
    fn cooldown_honors_retry_after_hint() {
        let health = NodeHealth::default();
        health.record_failure(Duration::ZERO, 3_000);
        assert!(!is_usable_at(&health, 2_999));
        assert!(is_usable_at(&health, 3_000));
    }

    #[test]
    fn cooldown_does_not_exceed_maximum() {
        let health = NodeHealth::default();
        (0..100).for_each(|_| health.record_failure(Duration::ZERO, 0));
        assert!(is_usable_at(&health, FAILED_NODE_COOLDOWN_MAX_MS));
    }
}
