//! Schedules the sweep of each partition. This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

/// A round-robin schedule for sweeps, the scans that delete expired records. Each partition gets a time slot
/// that is derived from the wall clock.
///
/// All replicas of a partition therefore delete the same records at the same time, apart from clock skew. If
/// each node chose its own time, replicas would differ for minutes, and anti-entropy would transfer whole
/// partitions unnecessarily.
#[derive(Debug)]
pub(in crate::engine) struct ExpiredRecordSweepSchedule {
    time_slot_duration_ms: u64,
    partition_count: u64,
    /// The index of the latest time slot in which a partition's expiry scan (sweep) was started. Slot 0
    /// begins at the Unix epoch.
    last_swept_time_slot: u64,
}

impl ExpiredRecordSweepSchedule {
    /// Creates a schedule in which each partition is scanned for expired records once every `round_ms`
    /// milliseconds.
    pub(in crate::engine) fn new(round_ms: u64, partition_count: usize) -> Self {
        let partition_count = (partition_count as u64).max(1);
        // `next_due_sweep` clamps `last_swept_time_slot` to the current slot, so the first sweep runs in the following
        // slot.
        Self {
            time_slot_duration_ms: (round_ms / partition_count).max(1),
            partition_count,
            last_swept_time_slot: u64::MAX,
        }
    }

    /// Returns the index of the next partition to scan for expired records, and the Unix time in milliseconds
    /// at which that scan became due. If no scan is due yet, returns `Err` with the time to wait.
    pub(in crate::engine) fn next_due_sweep(&mut self, now_ms: u64) -> Result<(u64, u64), Duration> {
        let current_slot = now_ms / self.time_slot_duration_ms;
        // Catch up on missed slots, but at most one per partition. If the clock was ahead and has been
        // corrected, continue from the corrected time.
        self.last_swept_time_slot =
            self.last_swept_time_slot.clamp(current_slot.saturating_sub(self.partition_count), current_slot);
        if self.last_swept_time_slot == current_slot {
            return Err(Duration::from_millis(
                self.time_slot_duration_ms - now_ms % self.time_slot_duration_ms,
            ));
        }
        self.last_swept_time_slot += 1;
        Ok((
            self.last_swept_time_slot % self.partition_count,
            self.last_swept_time_slot * self.time_slot_duration_ms,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_sweep_at_same_time_regardless_of_start_time() {
        let swept = |start_ms: u64| {
            let mut schedule = ExpiredRecordSweepSchedule::new(4_000, 4);
            let mut now_ms = start_ms;
            let mut swept = Vec::new();
            while now_ms < 100_000 {
                match schedule.next_due_sweep(now_ms) {
                    Ok(turn) => swept.push((now_ms, turn)),
                    Err(wait) => now_ms += u64::try_from(wait.as_millis()).unwrap(),
                }
            }
            swept
        };
        let early_node = swept(50_000);
        let late_node = swept(53_777);
        assert_eq!(
            early_node[..4],
            [(51_000, (3, 51_000)), (52_000, (0, 52_000)), (53_000, (1, 53_000)), (54_000, (2, 54_000))]
        );
        assert!(early_node.ends_with(&late_node) && late_node.len() > 40);
    }

    #[test]
    fn catches_up_missed_slots_once_and_continues_after_clock_correction() {
        let mut schedule = ExpiredRecordSweepSchedule::new(4_000, 4);
        schedule.next_due_sweep(10_500).unwrap_err();
        let missed: Vec<_> = std::iter::from_fn(|| schedule.next_due_sweep(1_000_500).ok()).collect();
        assert_eq!(missed, [(1, 997_000), (2, 998_000), (3, 999_000), (0, 1_000_000)]);
        assert_eq!(schedule.next_due_sweep(20_500), Err(Duration::from_millis(500)));
        assert_eq!(schedule.next_due_sweep(21_000), Ok((1, 21_000)));
    }
}
