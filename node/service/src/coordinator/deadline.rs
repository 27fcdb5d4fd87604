//! Request deadlines.

use std::time::Duration;

use sojourn_base::env::Clock;
use sojourn_config::ApiConfig;

/// The maximum part of a request's timeout that is reserved for sending the response, so that the client gets
/// a specific error before it gives up. It allows for a round trip between regions and for load at either
/// end.
const RESERVE_MAX: Duration = Duration::from_millis(100);

/// The time by which a request must complete, on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    at: Duration,
    reserve: Duration,
}

impl Deadline {
    /// Returns the deadline that is `timeout` from now. Uses the configured default for `None`, and caps the
    /// timeout at the configured maximum.
    #[must_use]
    pub fn after(timeout: Option<Duration>, config: &ApiConfig, clock: &dyn Clock) -> Self {
        let most = Duration::from_millis(config.call_timeout_max_ms);
        let timeout = timeout.unwrap_or(Duration::from_millis(config.call_timeout_default_ms)).min(most);
        let reserve = (timeout / 10).min(RESERVE_MAX);
        Self { at: clock.monotonic() + timeout, reserve }
    }

    /// Returns the time remaining until the deadline.
    #[must_use]
    pub fn left(self, clock: &dyn Clock) -> Duration {
        self.at.saturating_sub(clock.monotonic())
    }

    /// Returns how long the request can still wait and leave time for its response to arrive before the
    /// deadline.
    #[must_use]
    pub fn left_to_wait(self, clock: &dyn Clock) -> Duration {
        self.left(clock).saturating_sub(self.reserve)
    }
}

#[cfg(test)]
mod tests {
    use sojourn_base::env::SystemClock;

    use super::*;

    #[test]
    fn a_deadline_is_cut_to_the_most_and_keeps_a_reserve() {
        let (config, clock) = (ApiConfig::default(), SystemClock::new());
        let deadline = Deadline::after(Some(Duration::from_secs(1 << 30)), &config, &clock);
        assert!(deadline.left(&clock) <= Duration::from_millis(config.call_timeout_max_ms));
        let deadline = Deadline::after(Some(Duration::from_millis(100)), &config, &clock);
        assert!(deadline.left_to_wait(&clock) <= Duration::from_millis(90));
        let deadline = Deadline::after(Some(Duration::from_secs(5)), &config, &clock);
        let left = deadline.left_to_wait(&clock);
        assert!((Duration::from_secs(4)..=Duration::from_millis(4_900)).contains(&left), "{left:?}");
        let deadline = Deadline::after(Some(Duration::ZERO), &config, &clock);
        assert_eq!(deadline.left_to_wait(&clock), Duration::ZERO);
    }
}
