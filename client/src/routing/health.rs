//! Tracks a node's health from the outcomes of this client's requests.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

const PAUSE_FIRST_MS: u64 = 100;
const PAUSE_MAX_MS: u64 = 10_000;

/// A node's recent failures, and the cooldown during which the client avoids that node.
///
/// The cooldown starts at 100 ms and doubles with each consecutive failure, up to 10 s. Failures during a
/// cooldown do not count again. All times are measured from the client's start.
#[derive(Debug, Default)]
pub(crate) struct Health {
    failures: AtomicU32,
    usable_from_ms: AtomicU64,
}

impl Health {
    /// Returns 0 if the node should get the request, and otherwise its number of consecutive failures.
    ///
    /// `can_retry_elsewhere` is true if the request can fail over when this node does not respond. Other
    /// requests avoid the node for longer, so that they are not the first to test whether it has recovered.
    pub(crate) fn failures(&self, repeatable: bool, now: impl FnOnce() -> Duration) -> u32 {
        let is_worth_it = if repeatable { self.usable(now) } else { self.proven(now) };
        if is_worth_it { 0 } else { self.failures.load(Ordering::Relaxed).max(1) }
    }

    /// Returns true if the node is not in a cooldown. `now` is called only after a failure, which keeps the
    /// common case cheap.
    pub(crate) fn usable(&self, now: impl FnOnce() -> Duration) -> bool {
        self.failures.load(Ordering::Relaxed) == 0
            || self.usable_from_ms.load(Ordering::Relaxed) <= as_ms(now())
    }

    /// Returns true if the node has no recorded failure, or if its cooldown ended at least `COOLDOWN_MAX_MS`
    /// ago.
    fn proven(&self, now: impl FnOnce() -> Duration) -> bool {
        self.failures.load(Ordering::Relaxed) == 0
            || self.usable_from_ms.load(Ordering::Relaxed).saturating_add(PAUSE_MAX_MS) <= as_ms(now())
    }

    /// Records a successful response, which ends any cooldown.
    pub(crate) fn succeeded(&self) {
        // Check before storing, so that successful requests do not contend on a shared cache line.
        if self.failures.load(Ordering::Relaxed) != 0 {
            self.failures.store(0, Ordering::Relaxed);
        }
    }

    /// Records a failure and starts or extends the cooldown. The cooldown lasts at least `retry_after_ms`,
    /// the delay that the node requested.
    pub(crate) fn failed(&self, now: Duration, retry_after_ms: u32) {
        // One outage fails many concurrent requests. Count only the first of them, or the cooldown would jump
        // to its maximum.
        let is_another = self.usable(|| now);
        let failures = match is_another {
            true => self.failures.fetch_add(1, Ordering::Relaxed),
            false => self.failures.load(Ordering::Relaxed).saturating_sub(1),
        };
        let failures = failures.min(16);
        let pause_ms = (PAUSE_FIRST_MS << failures).min(PAUSE_MAX_MS).max(u64::from(retry_after_ms));
        self.usable_from_ms.fetch_max(as_ms(now).saturating_add(pause_ms), Ordering::Relaxed);
    }
}

fn as_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usable_at(health: &Health, ms: u64) -> bool {
        health.usable(|| Duration::from_millis(ms))
    }

    #[test]
    fn failures_in_a_row_double_the_pause_and_a_success_ends_it() {
        let health = Health::default();
        assert!(usable_at(&health, 0));
        health.failed(Duration::ZERO, 0);
        assert!(!usable_at(&health, 99));
        assert!(usable_at(&health, 100));
        health.failed(Duration::from_millis(100), 0);
        assert!(!usable_at(&health, 299));
        assert!(usable_at(&health, 300));
        health.succeeded();
        assert!(usable_at(&health, 0));
    }

    #[test]
    fn calls_that_fail_together_are_one_failure() {
        let health = Health::default();
        (0..50).for_each(|ms| health.failed(Duration::from_millis(ms), 0));
        assert!(usable_at(&health, 150));
        health.failed(Duration::from_millis(150), 0);
        assert!(!usable_at(&health, 349));
        assert!(usable_at(&health, 350));
    }

    #[test]
    fn who_has_just_failed_is_tried_with_calls_that_may_be_repeated() {
        let health = Health::default();
        health.failed(Duration::ZERO, 0);
        assert!(usable_at(&health, 100) && !health.proven(|| Duration::from_millis(100)));
        assert!(health.proven(|| Duration::from_millis(100 + PAUSE_MAX_MS)));
        health.succeeded();
        assert!(health.proven(|| Duration::ZERO));
    }

    #[test]
    fn the_nodes_own_wish_counts() {
        let health = Health::default();
        health.failed(Duration::ZERO, 3_000);
        assert!(!usable_at(&health, 2_999));
        assert!(usable_at(&health, 3_000));
    }

    #[test]
    fn the_pause_is_bounded() {
        let health = Health::default();
        (0..100).for_each(|_| health.failed(Duration::ZERO, 0));
        assert!(usable_at(&health, PAUSE_MAX_MS));
    }
}
