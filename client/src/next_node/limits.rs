//! Retry limits: the number of attempts, the deadline and the backoff.

use std::time::Duration;

use tokio::time::Instant;

use crate::backoff;
use crate::config::ClientConfig;
use crate::runtime::{self, Environment};

/// The limits after which a request fails, even though another attempt might succeed.
#[derive(Clone, Copy)]
pub(crate) struct Limits<'c> {
    /// The maximum number of attempts, including the first.
    pub(crate) attempts_max: u32,
    /// The deadline for the whole request, or `None` if only the individual attempts have timeouts.
    pub(crate) deadline: Option<Instant>,
    /// The backoff between attempts, or `None` if each node is tried only once. One node's failure is no
    /// reason to delay a request to another.
    pub(crate) pauses: Option<Pauses<'c>>,
}

impl Limits<'_> {
    /// Waits for the backoff after a failed attempt, and returns true. Returns false immediately if no
    /// further attempt is allowed.
    pub(super) async fn wait_after(&self, attempt: u32) -> bool {
        let pause = self.pauses.map_or(Duration::ZERO, |pauses| pauses.after(attempt));
        let is_too_late = |deadline| runtime::now() + pause >= deadline;
        if attempt >= self.attempts_max || self.deadline.is_some_and(is_too_late) {
            return false;
        }
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        true
    }
}

/// Exponential backoff with jitter between attempts.
#[derive(Clone, Copy)]
pub(crate) struct Pauses<'c> {
    base_ms: u32,
    max_ms: u32,
    environment: &'c Environment,
}

impl<'c> Pauses<'c> {
    /// Creates a backoff that starts at the configured `backoff_base_ms` and grows up to `max_ms`.
    pub(crate) fn new(config: &ClientConfig, max_ms: u32, environment: &'c Environment) -> Self {
        let base_ms = config.backoff_base_ms;
        Self { base_ms, max_ms: max_ms.max(base_ms), environment }
    }

    /// Returns the delay after the given failed attempt, counted from 1.
    pub(crate) fn after(&self, attempt: u32) -> Duration {
        backoff::pause(attempt, self.base_ms, self.max_ms, self.environment.random_unit())
    }
}
