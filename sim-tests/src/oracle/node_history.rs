//! The history of one node: its restarts, pauses, data losses, and disk and clock faults.

use std::collections::BTreeMap;

use crate::internal::record::NodeState;

/// The data that a node may have lost in one incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataLoss {
    /// The node may have lost the writes that it had not synced to disk, because it stopped or its disk
    /// failed.
    UnsyncedWrites,
    /// The node may have lost any write, because a record was corrupted, the disk was lost, or the disk will
    /// never be read again.
    PossiblyAllWrites,
    /// The node was restored from a backup, and lost the writes that the backup lacks. The value is the time
    /// of the backup, in microseconds.
    WritesSinceBackup(u64),
}

/// An interval of simulated time. `until_us` is `None` while the interval is still ongoing.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeSpan {
    pub(super) from_us: u64,
    pub(super) until_us: Option<u64>,
}

impl TimeSpan {
    pub(super) fn overlap_duration_us(self, from_us: u64, until_us: u64) -> u64 {
        self.until_us.unwrap_or(u64::MAX).min(until_us).saturating_sub(self.from_us.max(from_us))
    }

    /// Returns whether this span overlaps the given interval, after extending the span's end by `margin_us`.
    pub(super) fn overlaps(self, from_us: u64, until_us: u64, margin_us: u64) -> bool {
        self.from_us <= until_us && self.until_us.is_none_or(|end_us| end_us + margin_us >= from_us)
    }
}

/// The state changes and faults of one node. All times are in microseconds since the start of the run.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeHistory {
    pub(super) region_index: Option<usize>,
    pub(super) state: Option<NodeState>,
    pub(super) up_since_us: u64,
    pub(super) start_times_us: Vec<u64>,
    pub(super) data_losses: Vec<(u64, DataLoss)>,
    pub(super) pauses: Vec<TimeSpan>,
    /// The periods in which the disk was slow, each with the added latency in microseconds.
    pub(super) slow_disk_periods_with_delay_us: Vec<(TimeSpan, u64)>,
    /// The periods in which the disk rejected writes. Each lasts until the node restarts.
    pub(super) failed_disk_periods: Vec<TimeSpan>,
    /// The period of each clock fault, by the fault's index in the plan.
    pub(super) clock_fault_spans: BTreeMap<usize, TimeSpan>,
    pub(super) removed_at_us: Option<u64>,
    /// The times at which the node finished draining, which means that it had copied all of its data to the
    /// other replicas.
    pub(super) handover_completion_times_us: Vec<u64>,
}

impl NodeHistory {
    pub(super) fn set_state(&mut self, at_us: u64, state: NodeState) {
        if let Some(pause) = self.pauses.last_mut().filter(|pause| pause.until_us.is_none()) {
            pause.until_us = Some(at_us);
        }
        match state {
            NodeState::Up | NodeState::Unready => {
                let running_states = [NodeState::Up, NodeState::Unready, NodeState::Paused];
                if self.state.is_none_or(|state| !running_states.contains(&state)) {
                    self.start_times_us.push(at_us);
                    self.up_since_us = at_us;
                    let open_failures =
                        self.failed_disk_periods.iter_mut().filter(|span| span.until_us.is_none());
                    open_failures.for_each(|span| span.until_us = Some(at_us));
                }
            }
            NodeState::Down | NodeState::Exited => self.data_losses.push((at_us, DataLoss::UnsyncedWrites)),
            NodeState::Paused => self.pauses.push(TimeSpan { from_us: at_us, until_us: None }),
            NodeState::Removed => {
                self.removed_at_us.get_or_insert(at_us);
                self.data_losses.push((at_us, DataLoss::PossiblyAllWrites));
            }
        }
        if state == NodeState::Up {
            // A removed node that is up again has rejoined as a new member. I15 checks that it was allowed
            // to.
            self.removed_at_us = None;
        }
        self.state = Some(state);
    }

    /// Returns whether a write that was applied at `applied_us` must have been synced by `at_us`.
    ///
    /// A healthy node syncs within `window_us`. Pauses and a slow disk extend that window, and a failed disk
    /// never syncs.
    pub(super) fn is_write_guaranteed_synced(&self, applied_us: u64, at_us: u64, window_us: u64) -> bool {
        if self.failed_disk_periods.iter().any(|span| span.overlaps(applied_us, applied_us, 0)) {
            return false;
        }
        let paused_us: u64 =
            self.pauses.iter().map(|pause| pause.overlap_duration_us(applied_us, at_us)).sum();
        let slow = self
            .slow_disk_periods_with_delay_us
            .iter()
            .filter(|(span, _)| span.overlaps(applied_us, at_us, 0));
        let slow_us: u64 = slow.map(|(_, added_us)| 8 * added_us).sum();
        at_us.saturating_sub(applied_us) >= window_us + paused_us + slow_us
    }
}
