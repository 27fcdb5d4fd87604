//! Tracks the entries that one peer has reported and that this node still lacks.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Dot, Partition};

use crate::core::LocalStorageView;
use crate::vectors::PartitionVectors;

/// A snapshot of a peer's version vectors, which this node must catch up to.
pub(super) struct CatchUpTarget {
    pub(super) peer_version_vectors: PartitionVectors,
    /// When this node learned that it lacks log entries that the peer has, on the monotonic clock.
    pub(super) noticed_missing_at: Duration,
    /// A lower bound on when the log entries that this node lacks were written, on the monotonic clock.
    pub(super) oldest_missing_write_time: Duration,
    /// Whether a node that has just started or resumed must receive these entries before it serves requests.
    pub(super) must_be_reached_before_serving: bool,
}

/// Tracks the log entries that this node must still receive to catch up with one peer.
///
/// It stores up to two targets, each a snapshot of the peer's version vectors. The older target stays fixed,
/// so that this node can reach it even under constant writes. All later snapshots are merged into the newer
/// target.
pub(super) struct CatchUpBacklog {
    pub(super) current_catch_up_target: CatchUpTarget,
    next_catch_up_target: Option<CatchUpTarget>,
    /// The number of log entries that this node still lacked at the last progress check, out of those that it
    /// is currently catching up on.
    missing_entry_count_at_last_check: u64,
    time_without_progress: Duration,
}

impl CatchUpBacklog {
    pub(super) fn new(current_catch_up_target: CatchUpTarget) -> Self {
        Self {
            current_catch_up_target,
            next_catch_up_target: None,
            missing_entry_count_at_last_check: u64::MAX,
            time_without_progress: Duration::ZERO,
        }
    }

    pub(super) fn add_target(&mut self, target: CatchUpTarget) {
        let Some(newer) = &mut self.next_catch_up_target else {
            self.next_catch_up_target = Some(target);
            return;
        };
        // The merged target keeps its earlier timestamps, so the lag is never underestimated.
        newer.must_be_reached_before_serving |= target.must_be_reached_before_serving;
        for (partition, vector) in target.peer_version_vectors {
            newer.peer_version_vectors.entry(partition).or_default().merge(vector);
        }
    }

    pub(super) fn must_be_cleared_before_serving(&self) -> bool {
        self.current_catch_up_target.must_be_reached_before_serving
            || self.next_catch_up_target.as_ref().is_some_and(|newer| newer.must_be_reached_before_serving)
    }

    /// Drops the catch-up targets (snapshots of the peer's version vectors) that this node has reached.
    /// Returns `true` if it is still behind.
    ///
    /// This runs after every batch, so it saves time by stopping at the first partition that lacks entries.
    pub(super) fn drop_reached_catch_up_targets(&mut self, local_state: &dyn LocalStorageView) -> bool {
        loop {
            while let Some(first) = self.current_catch_up_target.peer_version_vectors.first_entry() {
                if local_state.count_missing_entries(*first.key(), first.get()) > 0 {
                    return true;
                }
                first.remove();
            }
            match self.next_catch_up_target.take() {
                Some(newer) => *self = Self::new(newer),
                None => return false,
            }
        }
    }

    pub(super) fn count_missing_entries(&self, local_state: &dyn LocalStorageView) -> u64 {
        let counts = self
            .current_catch_up_target
            .peer_version_vectors
            .iter()
            .map(|(partition, vector)| local_state.count_missing_entries(*partition, vector));
        counts.fold(0, u64::saturating_add)
    }

    /// Returns how long catch-up has made no progress. Resets that time to zero if a missing entry has
    /// arrived since the last call, and otherwise adds `elapsed` to it.
    pub(super) fn update_time_without_progress(
        &mut self,
        local_state: &dyn LocalStorageView,
        elapsed: Duration,
    ) -> Duration {
        let missing = self.count_missing_entries(local_state);
        let has_advanced = missing < std::mem::replace(&mut self.missing_entry_count_at_last_check, missing);
        self.time_without_progress =
            if has_advanced { Duration::ZERO } else { self.time_without_progress + elapsed };
        self.time_without_progress
    }

    pub(super) fn retain_awaited_log_entries(&mut self, mut keep: impl FnMut(Partition, Dot) -> bool) {
        for target in std::iter::once(&mut self.current_catch_up_target).chain(&mut self.next_catch_up_target)
        {
            for (partition, vector) in &mut target.peer_version_vectors {
                vector.dots.retain(|origin, seq| keep(*partition, Dot { origin: *origin, seq: *seq }));
            }
        }
    }
}
