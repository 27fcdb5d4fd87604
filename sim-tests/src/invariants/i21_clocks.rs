//! I21: timestamps increase, also across restarts, and never run far ahead. No dot is reused.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::oracle::{Custody, Oracle};
use crate::plan::NodeId;
use crate::record::{EPOCH_MS, Happening, LostDisk};

/// The margin for rounding and for delays within a node, in milliseconds.
const ROUNDING_MS: u64 = 50;

/// The age at which a timestamp must survive a power loss, in microseconds. It is several times the longest
/// sync interval of any plan, including slack.
const SURELY_SYNCED_US: u64 = 5_000_000;

/// The fault-free time after which all clocks must be correct and trusted, in microseconds.
const QUIET_US: u64 = 15_000_000;

/// The replica ID, incarnation and partition that share one series of sequence numbers.
type Line = (u16, u32, u16);

/// Checks the timestamps and dots that nodes assign to writes.
///
/// - A node's timestamps strictly increase. It may forget unsynced timestamps in a power loss, and may
///   abandon those that only a wrong clock can have issued.
/// - A node with a healthy clock stays within the permitted offset of that clock, however far ahead a peer
///   is. After a clock fault, a node must issue correct timestamps again once the run has been free of faults
///   for a while.
/// - Each incarnation of a replica numbers its dots without gaps or repeats.
#[derive(Default)]
pub(crate) struct Clocks {
    /// The timestamps that each node must still remember, as `(at_us, hlc)` pairs in increasing order.
    stamps: BTreeMap<NodeId, Vec<(u64, u64)>>,
    numbers: BTreeMap<Line, u64>,
    acting: BTreeSet<usize>,
    /// The time at which a fault last ended, in microseconds.
    quiet_from_us: u64,
}

impl Invariant for Clocks {
    fn id(&self) -> &'static str {
        "I21"
    }

    fn check(&mut self, at_us: u64, happening: &Happening, oracle: &Oracle) -> Result<(), String> {
        match happening {
            Happening::Stamped { node, replica, incarnation, partition, seq, hlc } => {
                self.numbered((*replica, *incarnation, *partition), *seq)?;
                self.stamped(*node, *hlc, at_us, oracle)?;
                let is_quiet = self.acting.is_empty() && at_us > self.quiet_from_us + QUIET_US;
                within_reach(*node, *hlc, at_us, is_quiet, oracle)
            }
            Happening::FaultBegan { fault, .. } => {
                self.acting.insert(*fault);
                Ok(())
            }
            Happening::FaultEnded { fault, .. } => {
                self.acting.remove(fault);
                self.quiet_from_us = at_us;
                Ok(())
            }
            Happening::DiskLost { node, lost } => {
                self.forget(*node, *lost, at_us, oracle);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl Clocks {
    fn numbered(&mut self, line: Line, seq: u64) -> Result<(), String> {
        let last = self.numbers.insert(line, seq).unwrap_or_default();
        if seq == last + 1 {
            return Ok(());
        }
        let (replica, incarnation, partition) = line;
        let of = format!("replica {replica}, incarnation {incarnation}, partition {partition}");
        Err(format!("{of}: sequence number {seq} followed {last}"))
    }

    fn stamped(&mut self, node: NodeId, hlc: u64, at_us: u64, oracle: &Oracle) -> Result<(), String> {
        let stamps = self.stamps.entry(node).or_default();
        let right_ms_max = EPOCH_MS + at_us / 1_000 + oracle.plan().shape.clock_offset_ms_max;
        // The bits above the 16-bit logical counter are the wall time in milliseconds. A node that issues a
        // plausible timestamp again may abandon those from its wrong clock.
        if hlc >> 16 <= right_ms_max {
            stamps.retain(|(_, hlc)| hlc >> 16 <= right_ms_max);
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

    fn forget(&mut self, node: NodeId, lost: LostDisk, at_us: u64, oracle: &Oracle) {
        let Some(stamps) = self.stamps.get_mut(&node) else { return };
        match lost {
            LostDisk::All | LostDisk::SinceBackup { .. } => stamps.clear(),
            LostDisk::Unsynced | LostDisk::Record => stamps.retain(|(stamped_us, _)| {
                let is_old = stamped_us + SURELY_SYNCED_US < at_us;
                is_old && oracle.nodes().keeps(node, Custody::Logged, (*stamped_us, *stamped_us), at_us)
            }),
        }
    }
}

/// Fails if a timestamp is too far ahead of the node's correct wall clock. `is_quiet` means that no fault has
/// been active recently.
fn within_reach(node: NodeId, hlc: u64, at_us: u64, is_quiet: bool, oracle: &Oracle) -> Result<(), String> {
    let shape = &oracle.plan().shape;
    // A timestamp that was issued while clocks disagreed may be up to twice the permitted offset ahead.
    let reach_ms = match oracle.nodes().has_clock_trouble(node, 0, at_us) {
        false => shape.clock_offset_ms_max,
        true if is_quiet => 2 * shape.clock_offset_ms_max,
        true => return Ok(()),
    };
    let offset_ms = shape.clock_offsets_ms.get(usize::from(node.0)).copied().unwrap_or_default();
    let wall_ms = (EPOCH_MS + at_us / 1_000).saturating_add_signed(offset_ms);
    let ahead_ms = (hlc >> 16).saturating_sub(wall_ms);
    if ahead_ms > reach_ms + ROUNDING_MS {
        return Err(format!("{node} issued a timestamp {ahead_ms} ms ahead of its own clock"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{N, Run};
    use super::*;
    use crate::plan::Fault;

    fn stamp(run: &mut Run<Clocks>, incarnation: u32, seq: u64, ms: u64) -> Result<(), String> {
        let hlc = (EPOCH_MS + ms) << 16;
        run.tell(Happening::Stamped { node: N[0], replica: 1, incarnation, partition: 0, seq, hlc })
    }

    #[test]
    fn stamps_rise() {
        let mut run = Run::new(Clocks::default());
        stamp(&mut run, 1, 1, 10).unwrap();
        assert_eq!(stamp(&mut run, 1, 2, 11), Ok(()));
        assert!(stamp(&mut run, 1, 3, 11).is_err());
    }

    #[test]
    fn stamps_of_a_wrong_clock_are_left_behind() {
        for (first_ms, is_left) in [(600, false), (3_600_000, true)] {
            let step = Fault::ClockStep { node: N[0], by_ms: 3_600_000 };
            let run = Run::new(Clocks::default()).faults(&[step]);
            let mut run = run.shaped(|plan| plan.shape.clock_offset_ms_max = 500);
            run.begin(0).after(100);
            stamp(&mut run, 1, 1, first_ms).unwrap();
            assert_eq!(stamp(&mut run, 1, 2, 100).is_ok(), is_left, "{first_ms}");
        }
    }

    #[test]
    fn a_clock_that_is_right_again_gives_right_stamps() {
        let step = Fault::ClockStep { node: N[0], by_ms: 3_600_000 };
        let mut run = Run::new(Clocks::default()).faults(&[step]);
        run.begin(0);
        stamp(&mut run, 1, 1, 3_600_000).unwrap();
        run.end(0).after(QUIET_US / 1_000 - 1);
        assert_eq!(stamp(&mut run, 1, 2, 3_600_001), Ok(()), "it may not have heard yet");
        run.after(2);
        assert!(stamp(&mut run, 1, 3, 3_600_002).unwrap_err().contains("ahead"));
        assert_eq!(stamp(&mut run, 1, 4, QUIET_US / 1_000), Ok(()));
    }

    #[test]
    fn a_restart_forgets_no_stamp_that_was_on_the_disk() {
        for (rests_ms, is_held) in [(10_000, false), (10, true)] {
            let mut run = Run::new(Clocks::default());
            stamp(&mut run, 1, 1, 100).unwrap();
            run.after(rests_ms).crash(N[0], LostDisk::Unsynced);
            assert_eq!(stamp(&mut run, 2, 1, 50).is_ok(), is_held);
        }
    }

    #[test]
    fn no_peer_drags_a_clock_along() {
        let mut run = Run::new(Clocks::default());
        assert_eq!(stamp(&mut run, 1, 1, 500), Ok(()));
        assert!(stamp(&mut run, 1, 2, 700).is_err());
    }

    #[test]
    fn numbers_have_no_gap_and_are_used_once() {
        for seq in [1, 3] {
            let mut run = Run::new(Clocks::default());
            stamp(&mut run, 1, 1, 10).unwrap();
            assert!(stamp(&mut run, 1, seq, 20).is_err(), "{seq}");
            let mut run = Run::new(Clocks::default());
            stamp(&mut run, 1, 1, 10).unwrap();
            assert_eq!(stamp(&mut run, 2, 1, 20), Ok(()), "a start has numbers of its own");
        }
    }
}
