//! I21: a node's timestamps always increase, even across restarts, and are never far ahead of its clock. No
//! write ID (dot) is used twice.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::internal::plan::NodeId;
use crate::internal::record::{DiskLoss, RunEvent, START_UNIX_MS};
use crate::oracle::{Oracle, WritePersistence};

/// The extra tolerance when checking how far a timestamp is ahead of a clock, in milliseconds. It allows for
/// rounding and for delays within a node.
const TIMESTAMP_AHEAD_TOLERANCE_MS: u64 = 50;

/// The maximum time that a node takes to sync a write's timestamp to disk, after which a power loss cannot
/// erase the timestamp. It is several times the longest sync interval of any plan.
const TIMESTAMP_FSYNC_DELAY_US_MAX: u64 = 5_000_000;

/// The time that nodes get, after the last fault ends, to recover from clock faults and issue correct
/// timestamps again, in microseconds.
const CLOCK_RECOVERY_AFTER_FAULTS_US: u64 = 15_000_000;

/// Identifies a counter that numbers writes, as `(replica ID, incarnation, partition)`. A node has one such
/// counter per partition, and each restart increases its incarnation.
type ReplicaIncarnationAndPartition = (u16, u32, u16);

/// Checks the timestamps and sequence numbers that nodes assign to writes.
///
/// - A node's timestamps strictly increase. They may go back only if a power loss erased unsynced timestamps,
///   or if earlier timestamps came from a wrong clock.
/// - A node with a healthy clock issues timestamps at most `clock_offset_ms_max` ahead of it, even if a
///   peer's clock is far ahead. After a clock fault, this must be true again once no fault has been active
///   for a while.
/// - Between two restarts, a node numbers its writes to each partition without gaps or repeats.
#[derive(Default)]
pub(crate) struct TimestampAndWriteIdInvariant {
    /// The timestamps that each node has issued, in increasing order, except those that it may have lost in a
    /// fault. Each pair is the simulated time in microseconds and the hybrid logical clock value.
    issued_timestamps_by_node: BTreeMap<NodeId, Vec<(u64, u64)>>,
    last_sequence_numbers: BTreeMap<ReplicaIncarnationAndPartition, u64>,
    active_fault_indexes: BTreeSet<usize>,
    /// The time at which a fault last ended, in microseconds.
    last_fault_end_us: u64,
}

impl Invariant for TimestampAndWriteIdInvariant {
    fn id(&self) -> &'static str {
        "I21"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::WriteTimestamped {
                node,
                replica_id,
                incarnation,
                partition,
                sequence_number,
                hlc_timestamp,
            } => {
                self.check_sequence_number((*replica_id, *incarnation, *partition), *sequence_number)?;
                self.check_timestamp_increases(*node, *hlc_timestamp, at_us, oracle)?;
                let is_quiet = self.active_fault_indexes.is_empty()
                    && at_us > self.last_fault_end_us + CLOCK_RECOVERY_AFTER_FAULTS_US;
                check_timestamp_not_far_in_future(*node, *hlc_timestamp, at_us, is_quiet, oracle)
            }
            RunEvent::FaultStarted { fault_index, .. } => {
                self.active_fault_indexes.insert(*fault_index);
                Ok(())
            }
            RunEvent::FaultEnded { fault_index, .. } => {
                self.active_fault_indexes.remove(fault_index);
                self.last_fault_end_us = at_us;
                Ok(())
            }
            RunEvent::DiskDataLost { node, loss } => {
                self.discard_lost_timestamps(*node, *loss, at_us, oracle);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl TimestampAndWriteIdInvariant {
    fn check_sequence_number(&mut self, key: ReplicaIncarnationAndPartition, seq: u64) -> Result<(), String> {
        let last = self.last_sequence_numbers.insert(key, seq).unwrap_or_default();
        if seq == last + 1 {
            return Ok(());
        }
        let (replica, incarnation, partition) = key;
        let origin = format!("replica {replica}, incarnation {incarnation}, partition {partition}");
        Err(format!("{origin}: sequence number {seq} followed {last}"))
    }

    fn check_timestamp_increases(
        &mut self,
        node: NodeId,
        hlc: u64,
        at_us: u64,
        oracle: &Oracle,
    ) -> Result<(), String> {
        let stamps = self.issued_timestamps_by_node.entry(node).or_default();
        let plausible_ms_max = START_UNIX_MS + at_us / 1_000 + 2 * oracle.plan().shape.clock_offset_ms_max;
        // The bits above the 16-bit logical counter are the wall time in milliseconds. A node that issues a
        // plausible timestamp again may abandon those from its wrong clock.
        if hlc >> 16 <= plausible_ms_max {
            stamps.retain(|(_, hlc)| hlc >> 16 <= plausible_ms_max);
        }
        let last = stamps.last().map_or(0, |(_, hlc)| *hlc);
        if hlc <= last {
            return Err(format!(
                "{node} issued timestamp {hlc}, which is not later than its previous one, {last}"
            ));
        }
        stamps.push((at_us, hlc));
        Ok(())
    }

    fn discard_lost_timestamps(&mut self, node: NodeId, loss: DiskLoss, at_us: u64, oracle: &Oracle) {
        let Some(stamps) = self.issued_timestamps_by_node.get_mut(&node) else { return };
        match loss {
            DiskLoss::WholeDisk | DiskLoss::WritesSinceBackup { .. } => stamps.clear(),
            DiskLoss::UnsyncedWrites | DiskLoss::OneRecord => stamps.retain(|(stamped_us, _)| {
                let is_old = stamped_us + TIMESTAMP_FSYNC_DELAY_US_MAX < at_us;
                is_old
                    && oracle.cluster_history().must_retain_write(
                        node,
                        WritePersistence::AwaitingLogSync,
                        (*stamped_us, *stamped_us),
                        at_us,
                    )
            }),
        }
    }
}

/// Fails if `node` issued a timestamp (`hlc`) that is too far ahead of what its clock would show without
/// faults. If the node's clock has ever had a fault, the check is skipped until all faults have ended and
/// clocks have had time to recover (`has_no_recent_fault`).
fn check_timestamp_not_far_in_future(
    node: NodeId,
    hlc: u64,
    at_us: u64,
    has_no_recent_fault: bool,
    oracle: &Oracle,
) -> Result<(), String> {
    let shape = &oracle.plan().shape;
    // A node follows a fast peer up to twice the permitted offset, and rewinds its own timestamps beyond three times.
    let ahead_ms_max = match oracle.cluster_history().had_clock_fault(node, 0, at_us) {
        false if oracle.cluster_history().had_any_clock_fault(at_us) => 2 * shape.clock_offset_ms_max,
        false => shape.clock_offset_ms_max,
        true if has_no_recent_fault => 3 * shape.clock_offset_ms_max,
        true => return Ok(()),
    };
    let offset_ms = shape.clock_offsets_ms.get(usize::from(node.0)).copied().unwrap_or_default();
    let wall_ms = (START_UNIX_MS + at_us / 1_000).saturating_add_signed(offset_ms);
    let ahead_ms = (hlc >> 16).saturating_sub(wall_ms);
    if ahead_ms > ahead_ms_max + TIMESTAMP_AHEAD_TOLERANCE_MS {
        return Err(format!("{node} issued a timestamp {ahead_ms} ms ahead of its own clock"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun};
    use super::*;
    use crate::internal::plan::Fault;

    fn stamp_write(
        run: &mut TestRun<TimestampAndWriteIdInvariant>,
        incarnation: u32,
        sequence_number: u64,
        ms: u64,
    ) -> Result<(), String> {
        let hlc_timestamp = (START_UNIX_MS + ms) << 16;
        run.record(RunEvent::WriteTimestamped {
            node: NODES[0],
            replica_id: 1,
            incarnation,
            partition: 0,
            sequence_number,
            hlc_timestamp,
        })
    }

    #[test]
    fn timestamps_must_increase() {
        let mut run = TestRun::new(TimestampAndWriteIdInvariant::default());
        stamp_write(&mut run, 1, 1, 10).unwrap();
        assert_eq!(stamp_write(&mut run, 1, 2, 11), Ok(()));
        assert!(stamp_write(&mut run, 1, 3, 11).is_err());
    }

    #[test]
    fn timestamps_from_wrong_clock_may_be_abandoned() {
        for (first_ms, may_go_back) in [(600, false), (3_600_000, true)] {
            let step = Fault::ClockStep { node: NODES[0], by_ms: 3_600_000 };
            let run = TestRun::new(TimestampAndWriteIdInvariant::default()).with_faults(&[step]);
            let mut run = run.modify_plan(|plan| plan.shape.clock_offset_ms_max = 500);
            run.start_fault(0).advance_ms(100);
            stamp_write(&mut run, 1, 1, first_ms).unwrap();
            assert_eq!(stamp_write(&mut run, 1, 2, 100).is_ok(), may_go_back, "{first_ms}");
        }
    }

    #[test]
    fn corrected_clock_must_issue_correct_timestamps() {
        let step = Fault::ClockStep { node: NODES[0], by_ms: 3_600_000 };
        let mut run = TestRun::new(TimestampAndWriteIdInvariant::default()).with_faults(&[step]);
        run.start_fault(0);
        stamp_write(&mut run, 1, 1, 3_600_000).unwrap();
        run.end_fault(0).advance_ms(CLOCK_RECOVERY_AFTER_FAULTS_US / 1_000 - 1);
        assert_eq!(
            stamp_write(&mut run, 1, 2, 3_600_001),
            Ok(()),
            "a future timestamp must be allowed during clock recovery"
        );
        run.advance_ms(2);
        assert!(stamp_write(&mut run, 1, 3, 3_600_002).unwrap_err().contains("ahead"));
        assert_eq!(stamp_write(&mut run, 1, 4, CLOCK_RECOVERY_AFTER_FAULTS_US / 1_000), Ok(()));
    }

    #[test]
    fn synced_timestamp_must_survive_restart() {
        for (wait_ms, is_allowed) in [(10_000, false), (10, true)] {
            let mut run = TestRun::new(TimestampAndWriteIdInvariant::default());
            stamp_write(&mut run, 1, 1, 100).unwrap();
            run.advance_ms(wait_ms).crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
            assert_eq!(stamp_write(&mut run, 2, 1, 50).is_ok(), is_allowed);
        }
    }

    #[test]
    fn rejects_timestamp_beyond_permitted_offset() {
        let mut run = TestRun::new(TimestampAndWriteIdInvariant::default());
        assert_eq!(stamp_write(&mut run, 1, 1, 500), Ok(()));
        assert!(stamp_write(&mut run, 1, 2, 700).is_err());
    }

    #[test]
    fn rejects_skipped_or_reused_sequence_number() {
        for seq in [1, 3] {
            let mut run = TestRun::new(TimestampAndWriteIdInvariant::default());
            stamp_write(&mut run, 1, 1, 10).unwrap();
            assert!(stamp_write(&mut run, 1, seq, 20).is_err(), "{seq}");
            let mut run = TestRun::new(TimestampAndWriteIdInvariant::default());
            stamp_write(&mut run, 1, 1, 10).unwrap();
            assert_eq!(
                stamp_write(&mut run, 2, 1, 20),
                Ok(()),
                "each incarnation must have its own sequence numbers"
            );
        }
    }
}
