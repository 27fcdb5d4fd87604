//! Counts the writes that a logout rule discards, and logs them at a bounded rate.

use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::telemetry::{Counters, DiscardRule};
use sojourn_config::AfterDelete;

const LOG_INTERVAL_MIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct DiscardLog {
    /// The monotonic time of the last log message for each rule: `if_seen_absent` at index 0, and `never` at
    /// index 1.
    last_logged_at: Mutex<[Option<Duration>; 2]>,
}

impl DiscardLog {
    pub(super) fn record(&self, rule: AfterDelete, counters: &Counters, now: Duration) {
        let is_never = rule == AfterDelete::Never;
        let rule = if is_never { DiscardRule::Never } else { DiscardRule::IfSeenAbsent };
        counters.redis().add_discarded(rule);
        let logged_at = &mut self.last_logged_at.lock()[usize::from(is_never)];
        if logged_at.is_none_or(|at| now.saturating_sub(at) >= LOG_INTERVAL_MIN) {
            *logged_at = Some(now);
            let total = counters.redis().discarded(rule);
            sojourn_base::info!(
                rule = rule.name(),
                total,
                "discarded a stale Redis write to a logged-out session"
            );
        }
    }
}
