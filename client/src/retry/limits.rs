//! Retry limits: the number of attempts, the deadline and the backoff.

use std::time::Duration;

use tokio::time::Instant;

use crate::backoff;
use crate::config::ClientConfig;
use crate::runtime::{self, Environment};

/// The limits on retrying a request: the number of attempts, the overall deadline, and the backoff between
/// attempts.
#[derive(Clone, Copy)]
pub(crate) struct RetryLimits<'c> {
    /// The maximum number of attempts, including the first.
    pub(crate) attempts_max: u32,
    /// The deadline for the whole request, or `None` if only the individual attempts have timeouts.
    pub(crate) deadline: Option<Instant>,
    /// The backoff between attempts. `None` if each attempt goes to a different node, because one node's
    /// failure is no reason to delay a request to another.
    pub(crate) backoff: Option<Backoff<'c>>,
}

impl RetryLimits<'_> {
    /// Waits for the backoff after a failed attempt, and returns true. Returns false immediately if no
    /// further attempt is allowed.
    pub(super) async fn wait_for_retry(&self, attempt: u32) -> bool {
        let delay = self.backoff.map_or(Duration::ZERO, |backoff| backoff.delay_after_attempt(attempt));
        let would_miss_deadline = |deadline| runtime::now() + delay >= deadline;
        if attempt >= self.attempts_max || self.deadline.is_some_and(would_miss_deadline) {
            return false;
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        true
    }
}

/// Exponential backoff with jitter between attempts.
#[derive(Clone, Copy)]
pub(crate) struct Backoff<'c> {
    base_delay_ms: u32,
    delay_ms_max: u32,
    environment: &'c Environment,
}

impl<'c> Backoff<'c> {
    /// Creates a retry backoff whose delay starts at the configured `backoff_base_ms`, and grows up to
    /// `max_ms` milliseconds.
    pub(crate) fn new(config: &ClientConfig, max_ms: u32, environment: &'c Environment) -> Self {
        let base_delay_ms = config.backoff_base_ms;
        Self { base_delay_ms, delay_ms_max: max_ms.max(base_delay_ms), environment }
    }

    /// Returns the delay to wait after attempt number `attempt` has failed. Attempts are numbered from 1.
    pub(crate) fn delay_after_attempt(&self, attempt: u32) -> Duration {
        backoff::jittered_delay(
            attempt,
            self.base_delay_ms,
            self.delay_ms_max,
            self.environment.random_fraction(),
        )
    }
}
