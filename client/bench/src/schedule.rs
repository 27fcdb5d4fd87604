//! The send times of an open-loop load. They are evenly spaced, and do not depend on responses.

use std::time::Duration;

use tokio::time::Instant;

/// The send times that have not been used yet.
#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    start: Instant,
    requests_per_s: f64,
    request_count: u64,
    taken_count: u64,
}

impl Schedule {
    /// Schedules requests from `start` for `duration`.
    pub(crate) fn new(start: Instant, requests_per_s: f64, duration: Duration) -> Self {
        let request_count = (requests_per_s * duration.as_secs_f64()).round() as u64;
        Self { start, requests_per_s, request_count, taken_count: 0 }
    }

    /// Returns the next send time, or `None` at the end of the schedule.
    pub(crate) fn next_send_time(&self) -> Option<Instant> {
        (self.remaining_count() > 0)
            .then(|| self.start + Duration::from_secs_f64(self.taken_count as f64 / self.requests_per_s))
    }

    /// Removes and returns the next send time, unless it is after `now`.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<Instant> {
        let send_time = self.next_send_time().filter(|send_time| *send_time <= now)?;
        self.taken_count += 1;
        Some(send_time)
    }

    /// Returns the number of send times that have not been taken.
    pub(crate) fn remaining_count(&self) -> u64 {
        self.request_count - self.taken_count
    }
}

#[cfg(test)]
mod tests {
    use sojourn_toolkit::host;

    use super::*;

    #[test]
    fn a_late_sender_gets_every_missed_send_time() {
        let start = host::now();
        let mut schedule = Schedule::new(start, 4.0, Duration::from_secs(1));
        let mut take_all_due_ms = |now_ms| -> Vec<_> {
            let due = std::iter::from_fn(|| schedule.take_due(start + Duration::from_millis(now_ms)));
            due.map(|send_time| (send_time - start).as_millis()).collect()
        };
        assert_eq!(take_all_due_ms(0), [0]);
        assert!(take_all_due_ms(249).is_empty());
        assert_eq!(take_all_due_ms(5_000), [250, 500, 750]);
        assert_eq!(schedule.next_send_time(), None);
    }
}
