//! Logs the progress of long work at startup.

const PERCENT_PER_MESSAGE: u64 = 10;

pub(super) struct ProgressLog {
    activity: &'static str,
    next_percent: u64,
}

impl ProgressLog {
    pub(super) fn new(activity: &'static str) -> Self {
        Self { activity, next_percent: 0 }
    }

    pub(super) fn report(&mut self, done: u64, total: u64) {
        let percent = done.saturating_mul(100) / total.max(1);
        if percent >= self.next_percent {
            sojourn_base::info!(percent, "{}", self.activity);
            self.next_percent = percent + PERCENT_PER_MESSAGE;
        }
    }
}
