//! Schedules the sweep of each partition. This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

/// A round-robin schedule that gives each partition a sweep slot based on the wall clock.
///
/// All replicas of a partition therefore delete the same records at the same time, apart from clock skew. If
/// each node chose its own time, replicas would differ for minutes, and anti-entropy would transfer whole
/// partitions unnecessarily.
#[derive(Debug)]
pub(in crate::engine) struct SweepSchedule {
    turn_ms: u64,
    partitions: u64,
    /// The number of the last slot that was returned, counted from the Unix epoch.
    taken: u64,
}

impl SweepSchedule {
    /// Creates a schedule that sweeps each partition once every `round_ms` milliseconds.
    pub(in crate::engine) fn new(round_ms: u64, partitions: usize) -> Self {
        let partitions = (partitions as u64).max(1);
        // `next_due_sweep` clamps `last_slot` to the current slot, so the first sweep runs in the following
        // slot.
        Self { turn_ms: (round_ms / partitions).max(1), partitions, taken: u64::MAX }
    }

    /// Returns the next partition that is due for a sweep, and the wall clock time at which its slot began.
    /// If no sweep is due, returns the time until the next slot as the error.
    pub(in crate::engine) fn next(&mut self, now_ms: u64) -> Result<(u64, u64), Duration> {
        let begun = now_ms / self.turn_ms;
        // Catch up on missed slots, but at most one per partition. If the clock was ahead and has been
        // corrected, continue from the corrected time.
        self.taken = self.taken.clamp(begun.saturating_sub(self.partitions), begun);
        if self.taken == begun {
            return Err(Duration::from_millis(self.turn_ms - now_ms % self.turn_ms));
        }
        self.taken += 1;
        Ok((self.taken % self.partitions, self.taken * self.turn_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_start_at_any_time_sweep_a_partition_at_the_same_time() {
        let swept = |start_ms: u64| {
            let (mut schedule, mut now_ms, mut swept) = (SweepSchedule::new(4_000, 4), start_ms, Vec::new());
            while now_ms < 100_000 {
                match schedule.next(now_ms) {
                    Ok(turn) => swept.push((now_ms, turn)),
                    Err(wait) => now_ms += u64::try_from(wait.as_millis()).unwrap(),
                }
            }
            swept
        };
        let (one, other) = (swept(50_000), swept(53_777));
        assert_eq!(
            one[..4],
            [(51_000, (3, 51_000)), (52_000, (0, 52_000)), (53_000, (1, 53_000)), (54_000, (2, 54_000))]
        );
        assert!(one.ends_with(&other) && other.len() > 40);
    }

    #[test]
    fn what_was_missed_is_made_up_for_once_and_a_clock_put_right_stops_nothing() {
        let mut schedule = SweepSchedule::new(4_000, 4);
        schedule.next(10_500).unwrap_err();
        let missed: Vec<_> = std::iter::from_fn(|| schedule.next(1_000_500).ok()).collect();
        assert_eq!(missed, [(1, 997_000), (2, 998_000), (3, 999_000), (0, 1_000_000)]);
        assert_eq!(schedule.next(20_500), Err(Duration::from_millis(500)));
        assert_eq!(schedule.next(21_000), Ok((1, 21_000)));
    }
}
