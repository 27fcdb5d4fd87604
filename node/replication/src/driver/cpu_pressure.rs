//! Notices that this node is short of CPU time. It then sends fewer packets, and slows down the entries of other regions.
//!
//! Yielding is not enough under a CPU quota: bulk work would use it up, and the kernel would pause the leases too.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

/// A node counts as busy for `BUSY_DURATION` after a timer was late by this much.
const BUSY_LATENESS_MIN: Duration = Duration::from_millis(30);
const BUSY_DURATION: Duration = Duration::from_secs(1);
/// Leases lapse at twice this delay.
const LEASE_DELAY_TARGET: Duration = Duration::from_millis(100);
const ADJUSTMENT_INTERVAL: Duration = Duration::from_millis(100);
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Something else may be using the CPU, and a starting node cannot serve until its region has caught up.
const PAUSE_MAX: Duration = Duration::from_millis(40);
/// Rounding alone makes timers about 1 ms late.
const SATURATED_LATENESS_MIN: Duration = Duration::from_millis(2);
/// Limits each sample, so that one pause does not look like saturation.
const LATENESS_SAMPLE_MAX: Duration = Duration::from_millis(4);
/// Collecting messages shortens the queue of tasks, so a saturated node stays so while its threads work for this share of the time.
const SATURATED_USE_PERCENT_MIN: u32 = 80;
/// Messages that are further apart would gain little from waiting for each other.
const MESSAGE_INTERVAL_MAX: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct CpuPressure {
    mean_lateness: Duration,
    is_saturated: bool,
    /// The threads' busy time at `adjusted_at`.
    busy_time: Duration,
    has_fully_used_threads: bool,
    /// The messages since `adjusted_at`.
    message_count: u32,
    has_frequent_messages: bool,
    busy_until: Duration,
    adjusted_at: Duration,
    /// The time between two parts of remote entries, over all links.
    pause: Duration,
    next_part_at: Duration,
}

impl CpuPressure {
    /// Returns whether the node is busy.
    pub(super) fn record_tick(
        &mut self,
        lateness: Duration,
        lease_delay: Duration,
        busy_time: Duration,
        now: Duration,
    ) -> bool {
        self.mean_lateness = (self.mean_lateness * 3 + lateness.min(LATENESS_SAMPLE_MAX)) / 4;
        if lateness >= BUSY_LATENESS_MIN {
            self.busy_until = now + BUSY_DURATION;
        }
        let is_busy = now < self.busy_until;
        if now >= self.adjusted_at + ADJUSTMENT_INTERVAL {
            self.has_frequent_messages =
                MESSAGE_INTERVAL_MAX * std::mem::take(&mut self.message_count) >= now - self.adjusted_at;
            let worked = busy_time.saturating_sub(std::mem::replace(&mut self.busy_time, busy_time));
            self.has_fully_used_threads =
                worked * 100 >= (now - self.adjusted_at) * SATURATED_USE_PERCENT_MIN;
            self.adjusted_at = now;
            self.pause = match is_busy {
                true if lease_delay > LEASE_DELAY_TARGET => (self.pause * 2).clamp(FIRST_PAUSE, PAUSE_MAX),
                true => self.pause * 7 / 8,
                false => self.pause / 2,
            };
        }
        self.is_saturated =
            self.mean_lateness >= SATURATED_LATENESS_MIN || self.is_saturated && self.has_fully_used_threads;
        is_busy
    }

    pub(super) fn record_message(&mut self) {
        self.message_count = self.message_count.saturating_add(1);
    }

    pub(super) fn is_saturated(&self) -> bool {
        self.is_saturated
    }

    /// Returns how long to collect messages before sending them. On average, one then waits as long as a task does anyway.
    pub(super) fn send_delay(&self) -> Option<Duration> {
        (self.has_frequent_messages && self.is_saturated)
            .then_some(2 * self.mean_lateness.max(SATURATED_LATENESS_MIN))
    }

    /// Returns when a link that has just applied a part may apply its next one.
    pub(super) fn reserve_next_part(&mut self, now: Duration) -> Duration {
        // Timers cannot wait for less.
        if self.pause >= Duration::from_millis(1) {
            self.next_part_at = self.next_part_at.max(now) + self.pause;
        }
        self.next_part_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_messages_wait_and_only_while_timers_keep_being_late() {
        let mut pressure = CpuPressure::default();
        let mut now = Duration::ZERO;
        let mut delay_ms_after = |ticks, lateness_ms, messages_per_tick| {
            for _ in 0..ticks {
                now += ADJUSTMENT_INTERVAL;
                (0..messages_per_tick).for_each(|_| pressure.record_message());
                pressure.record_tick(Duration::from_millis(lateness_ms), Duration::ZERO, Duration::ZERO, now);
            }
            pressure.send_delay().map(|delay| delay.as_millis())
        };
        assert_eq!([delay_ms_after(50, 1, 99), delay_ms_after(1, 900, 99)], [None, None]);
        assert_eq!([delay_ms_after(9, 3, 99), delay_ms_after(9, 900, 99)], [Some(5), Some(7)]);
        assert_eq!([delay_ms_after(1, 900, 9), delay_ms_after(4, 1, 99)], [None, None]);
    }

    #[test]
    fn fully_used_threads_prolong_saturation_but_do_not_start_it() {
        let mut pressure = CpuPressure::default();
        let (mut now, mut busy_time) = (Duration::ZERO, Duration::ZERO);
        let mut is_saturated_after = |(lateness_ms, use_percent)| {
            for _ in 0..9 {
                now += ADJUSTMENT_INTERVAL;
                busy_time += ADJUSTMENT_INTERVAL * use_percent / 100;
                pressure.record_tick(Duration::from_millis(lateness_ms), Duration::ZERO, busy_time, now);
            }
            pressure.is_saturated()
        };
        let phases = [(1, 100), (3, 50), (1, 85), (1, 75), (1, 100)];
        assert_eq!(phases.map(&mut is_saturated_after), [false, true, true, false, false]);
    }

    #[test]
    fn only_a_busy_node_with_late_leases_pauses_and_it_recovers() {
        let mut pressure = CpuPressure::default();
        let mut now = Duration::ZERO;
        let mut pause_after = |lateness_ms, delay_ms| {
            for _ in 0..30 {
                now += ADJUSTMENT_INTERVAL;
                pressure.record_tick(
                    Duration::from_millis(lateness_ms),
                    Duration::from_millis(delay_ms),
                    Duration::ZERO,
                    now,
                );
            }
            pressure.reserve_next_part(now).saturating_sub(now).as_millis()
        };
        assert_eq!(
            [pause_after(0, 150), pause_after(80, 90), pause_after(80, 150), pause_after(0, 1)],
            [0, 0, 40, 0]
        );
    }
}
