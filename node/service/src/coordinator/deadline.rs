//! Request deadlines.

use std::time::Duration;

use sojourn_base::env::Clock;
use sojourn_config::ApiConfig;

/// The maximum time that is reserved at the end of a request's timeout for delivering the response, so that
/// the client receives a specific error before it times out. It covers a round trip between regions, plus
/// delays on a busy client or node.
const TIME_RESERVED_FOR_RESPONSE_MAX: Duration = Duration::from_millis(100);

/// The time by which a request must complete, on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    expires_at: Duration,
    time_reserved_for_response: Duration,
}

impl Deadline {
    /// Returns the deadline that is `timeout` from now. Uses the configured default for `None`, and caps the
    /// timeout at the configured maximum.
    #[must_use]
    pub fn after(timeout: Option<Duration>, config: &ApiConfig, clock: &dyn Clock) -> Self {
        let timeout_max = Duration::from_millis(config.call_timeout_max_ms);
        let timeout =
            timeout.unwrap_or(Duration::from_millis(config.call_timeout_default_ms)).min(timeout_max);
        let time_reserved_for_response = (timeout / 10).min(TIME_RESERVED_FOR_RESPONSE_MAX);
        Self { expires_at: clock.monotonic() + timeout, time_reserved_for_response }
    }

    /// Returns the time remaining until the deadline.
    #[must_use]
    pub fn remaining(self, clock: &dyn Clock) -> Duration {
        self.expires_at.saturating_sub(clock.monotonic())
    }

    /// Returns the deadline for a step that may use `1 / divisor` of the remaining time.
    pub(super) fn fraction(self, divisor: u32, clock: &dyn Clock) -> Self {
        Self {
            expires_at: clock.monotonic() + self.remaining_wait_time(clock) / divisor,
            time_reserved_for_response: Duration::ZERO,
        }
    }

    /// Returns how long the request may still wait: the time until the deadline, minus a margin for
    /// delivering the response.
    #[must_use]
    pub fn remaining_wait_time(self, clock: &dyn Clock) -> Duration {
        self.remaining(clock).saturating_sub(self.time_reserved_for_response)
    }
}

#[cfg(test)]
mod tests {
    use sojourn_base::env::SystemClock;

    use super::*;

    #[test]
    fn caps_timeout_and_reserves_response_margin() {
        let config = ApiConfig::default();
        let clock = SystemClock::new();
        let deadline = Deadline::after(Some(Duration::from_secs(1 << 30)), &config, &clock);
        assert!(deadline.remaining(&clock) <= Duration::from_millis(config.call_timeout_max_ms));
        let deadline = Deadline::after(Some(Duration::from_millis(100)), &config, &clock);
        assert!(deadline.remaining_wait_time(&clock) <= Duration::from_millis(90));
        let deadline = Deadline::after(Some(Duration::from_secs(5)), &config, &clock);
        let left = deadline.remaining_wait_time(&clock);
        assert!((Duration::from_secs(4)..=Duration::from_millis(4_900)).contains(&left), "{left:?}");
        let deadline = Deadline::after(Some(Duration::ZERO), &config, &clock);
        assert_eq!(deadline.remaining_wait_time(&clock), Duration::ZERO);
    }
}
