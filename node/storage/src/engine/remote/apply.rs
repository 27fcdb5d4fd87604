//! Validates and merges log entries from other replicas.
//!
//! A rejected entry changes no record, and is never logged, confirmed, forwarded or served. If its origin and
//! sequence number are valid, the version vector still counts it as received. Otherwise, peers would keep
//! resending every later write of that origin, and causal tokens that include those writes would never be
//! satisfied. The engine remembers the rejected dot, so that it can still accept an intact copy from another
//! peer. It also requests the session's full state.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::{join, join_all};
use sojourn_model::internal::staged::DOT_RESERVATION;
use sojourn_model::session::{Dot, Partition, Session};
use sojourn_model::validate::replicated::{LocallyAssignedWriteIds, newest_hlc, validate_fragment};

use super::merge::MergeOutcome;
use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::log::LogEntry;
use crate::engine::partition::vectors::AddDotOutcome;
use crate::engine::partition::{LoadedRecord, PartitionState};
use crate::engine::read::PREFETCH_BATCH_SIZE;
use crate::engine::shared::{EngineShared, SharedPartitionState};
use crate::engine::skew::NotDueYet;

/// After a cache miss, the records of this many further entries are loaded too. Each separate read would have to
/// wait for a thread, and for the checkpoint's current step.
const READ_AHEAD_ENTRIES_MAX: usize = 32;

/// A log entry from a peer that failed validation. It changed no record, and must not be forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectedEntry {
    /// The partition that the entry belongs to.
    pub partition: Partition,
    /// The ID of the rejected write.
    pub dot: Dot,
    /// The reason for the rejection, for log messages.
    pub reason: String,
}

/// The result of applying a batch of remote entries.
#[derive(Debug, Default)]
pub struct AppliedEntries {
    /// The IDs of the entries that this replica now has, both new ones and duplicates. The caller should
    /// confirm them to the sender.
    pub present: Vec<(Partition, Dot)>,
    /// The newly applied entries, in input order. If this node relays writes within its region, the caller
    /// should forward these entries to the region's other replicas.
    pub new: Vec<Arc<LogEntry>>,
    /// The entries that were rejected as malformed or invalid.
    pub refused: Vec<RejectedEntry>,
    /// The number of entries that were deferred because their timestamps are too far in the future. The
    /// engine applies them once its clock has caught up, and the caller must not confirm them before then.
    pub held: usize,
    /// The number of entries that were dropped, for example because a buffer was full. Gossip delivers them
    /// again.
    pub dropped: usize,
}

/// The result of one attempt to apply a remote entry.
enum ApplyEntryOutcome {
    Applied(Arc<LogEntry>),
    Duplicate,
    DeferredUntilClockCatchesUp {
        apply_at_ms: u64,
    },
    DroppedWithoutApplying,
    Rejected(String),
    /// The entry's record is not cached, and must be read from the store before the next attempt.
    CacheMiss {
        evictions_before_disk_read: u64,
    },
}

impl Engine {
    /// Applies log entries from other replicas to the local records. The entries may be out of order,
    /// duplicated or have gaps.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] or [`EngineError::Store`] if the disk fails. The entries before the
    /// failure stay applied, and it is safe to retry the whole batch.
    pub async fn apply_remote_entries(&self, entries: Vec<LogEntry>) -> Result<AppliedEntries, EngineError> {
        self.shared.apply_remote_entries(entries).await
    }

    /// Waits until every entry appended to the log so far is synced to disk.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] if a sync failed or the engine has stopped.
    pub async fn wait_until_log_synced(&self) -> Result<(), EngineError> {
        match self.shared.log.newest_block_number() {
            Some(block) => self.shared.log.wait_until_synced(block).await,
            None => Ok(()),
        }
    }
}

impl EngineShared {
    pub(in crate::engine) async fn apply_remote_entries(
        self: &Arc<Self>,
        entries: Vec<LogEntry>,
    ) -> Result<AppliedEntries, EngineError> {
        let mut applied = AppliedEntries::default();
        let mut entries = entries.into_iter();
        for index in 0.. {
            if index % PREFETCH_BATCH_SIZE == 0 {
                let upcoming = entries.as_slice().iter().take(PREFETCH_BATCH_SIZE);
                self.prefetch_records(upcoming.map(|entry| (entry.key, Some(entry.origin))));
            }
            let Some(entry) = entries.next() else { break };
            self.wait_for_write_capacity().await?;
            let (partition, cell) = self.partition_cell_for_key(&entry.key)?;
            let dot = entry.dot();
            match self.apply_remote_entry(cell, entry, entries.as_slice(), &mut applied).await? {
                ApplyEntryOutcome::Applied(entry) => {
                    cell.version_vector_advanced_notify.notify_waiters();
                    applied.new.push(entry);
                    applied.present.push((partition, dot));
                }
                ApplyEntryOutcome::Duplicate => applied.present.push((partition, dot)),
                ApplyEntryOutcome::Rejected(reason) => {
                    // A rejected entry can advance the version vector without reaching the log, so wake
                    // everything that waits on the vector.
                    cell.version_vector_advanced_notify.notify_waiters();
                    self.notify_unlogged_vector_change();
                    applied.refused.push(RejectedEntry { partition, dot, reason });
                }
                ApplyEntryOutcome::DroppedWithoutApplying => applied.dropped += 1,
                ApplyEntryOutcome::DeferredUntilClockCatchesUp { .. }
                | ApplyEntryOutcome::CacheMiss { .. } => {}
            }
            self.evict_a_few_records(cell);
        }
        Ok(applied)
    }

    async fn apply_remote_entry(
        self: &Arc<Self>,
        cell: &SharedPartitionState,
        entry: LogEntry,
        upcoming: &[LogEntry],
        applied: &mut AppliedEntries,
    ) -> Result<ApplyEntryOutcome, EngineError> {
        let mut loaded = None;
        let mut may_postpone = false;
        loop {
            match self.with_partition_lock(cell, |state| {
                self.try_merge_remote_entry(state, &entry, loaded.as_ref(), may_postpone)
            })? {
                ApplyEntryOutcome::CacheMiss { evictions_before_disk_read } => {
                    // In a full cache, reading ahead evicts records, which could invalidate this load every time.
                    let count = if loaded.is_none() { READ_AHEAD_ENTRIES_MAX } else { 0 };
                    let upcoming = upcoming.iter().take(count);
                    let read_ahead = join_all(upcoming.map(|entry| self.read_record(entry.key)));
                    let load = self.load_record(entry.key, evictions_before_disk_read);
                    tokio::select! {
                        biased;
                        () = self.wait_until_merges_are_postponed() => may_postpone = true,
                        // The reads ahead only fill the cache. An error recurs when its own entry is applied.
                        (record, _) = join(load, read_ahead) => loaded = Some(record?),
                    }
                }
                ApplyEntryOutcome::DeferredUntilClockCatchesUp { apply_at_ms } => {
                    let is_deferred =
                        self.deferred_writes.lock().add(apply_at_ms, entry, self.config.held_bytes_max);
                    self.future_dated_write_queued_notify.notify_one();
                    *(if is_deferred { &mut applied.held } else { &mut applied.dropped }) += 1;
                    return Ok(ApplyEntryOutcome::DeferredUntilClockCatchesUp { apply_at_ms });
                }
                outcome => return Ok(outcome),
            }
        }
    }

    fn try_merge_remote_entry(
        &self,
        partition: &mut PartitionState,
        entry: &LogEntry,
        loaded: Option<&LoadedRecord>,
        may_postpone: bool,
    ) -> Result<ApplyEntryOutcome, EngineError> {
        let dot = entry.dot();
        // An entry of a retired origin is either a late duplicate, or comes from a node that started from an
        // old snapshot. In the second case it is not stored here, so it must not be confirmed.
        if partition.pending_disk_cleanup().is_some()
            || partition.received_dots.retired_origins().contains(dot.origin)
        {
            return Ok(ApplyEntryOutcome::DroppedWithoutApplying);
        }
        if partition.received_dots.contains(dot) {
            return Ok(ApplyEntryOutcome::Duplicate);
        }
        // This node's own writes come back from peers if it released the partition and was assigned it again.
        // An entry with its origin and a sequence number that it never assigned is forged.
        let is_forged =
            dot.origin == self.local_origin() && dot.seq > partition.last_assigned_seq(&dot.origin);
        if dot.seq == 0 || is_forged || dot.origin.replica.0 == 0 {
            return Ok(ApplyEntryOutcome::Rejected(
                "the entry has an invalid origin or sequence number".into(),
            ));
        }
        if !partition.received_dots.can_track_dot(dot) {
            return Ok(ApplyEntryOutcome::DroppedWithoutApplying);
        }
        if entry.fragment == DOT_RESERVATION {
            return self.append_and_apply_entry(partition, entry, 0, |_| {});
        }
        let fragment = match self.decode_and_validate_entry(partition, entry) {
            Ok(fragment) => fragment,
            Err(_) if sojourn_model::injected_bug!(PoisonIsPassedOn) => {
                return Ok(ApplyEntryOutcome::Applied(Arc::new(entry.clone())));
            }
            Err(reason) => return Ok(self.reject_entry(partition, entry, reason)),
        };
        let now_ms = self.env.clock.wall_ms();
        let hlc = newest_hlc(&fragment);
        if let Err(NotDueYet { due_at_ms }) = self.accept_remote_timestamp(hlc, now_ms) {
            return Ok(ApplyEntryOutcome::DeferredUntilClockCatchesUp { apply_at_ms: due_at_ms });
        }
        if let Some(patch) = self.build_patch_for_replicated_write(partition, &entry.key, &fragment) {
            let apply = |partition: &mut PartitionState| {
                self.apply_merge_patch(partition, entry.key, patch, &fragment)
            };
            return self.append_and_apply_entry(partition, entry, hlc, apply);
        }
        let change = match self.compute_merge(partition, entry.key, fragment, loaded, now_ms) {
            Ok(MergeOutcome::CacheMiss { .. }) if may_postpone => {
                return self.append_and_apply_entry(partition, entry, hlc, |partition| {
                    partition.add_unmerged_write(entry.key, &entry.fragment);
                    self.checkpoint_request_notify.notify_one();
                });
            }
            Ok(MergeOutcome::CacheMiss { evictions_before_disk_read }) => {
                return Ok(ApplyEntryOutcome::CacheMiss { evictions_before_disk_read });
            }
            // Log the entry even though it changes nothing. Otherwise, its origin's sequence numbers would
            // have a gap.
            Ok(MergeOutcome::Unchanged | MergeOutcome::RetentionExpired) => None,
            Ok(MergeOutcome::Changed(change)) => Some(change),
            Err(error) => return Ok(self.reject_entry(partition, entry, error.to_string())),
        };
        self.append_and_apply_entry(partition, entry, hlc, |partition| {
            if let Some(change) = change {
                self.apply_record_change(partition, entry.key, change);
            }
        })
    }

    /// Appends an entry to the log, and then calls `apply` to change its record. If the append fails, the
    /// record is unchanged.
    fn append_and_apply_entry(
        &self,
        partition: &mut PartitionState,
        entry: &LogEntry,
        hlc: u64,
        apply: impl FnOnce(&mut PartitionState),
    ) -> Result<ApplyEntryOutcome, EngineError> {
        let dot = entry.dot();
        self.write_pacing.replicated.add_logged_bytes(entry.memory_bytes());
        let block = self.log.append(entry.as_view(), hlc, u64::MAX)?;
        if partition.received_dots.add(dot) != AddDotOutcome::Added {
            return Ok(ApplyEntryOutcome::Duplicate);
        }
        partition.log_entry_locations.add_entry(dot, block);
        partition.retain_block_until_checkpoint(block);
        apply(partition);
        Ok(ApplyEntryOutcome::Applied(Arc::new(entry.clone())))
    }

    /// Decodes and validates the session change in a peer's log entry. If the change is invalid, the error
    /// message says why.
    fn decode_and_validate_entry(
        &self,
        partition: &PartitionState,
        entry: &LogEntry,
    ) -> Result<Session, String> {
        let fragment =
            Session::decode(&entry.fragment, &self.decode_limits).map_err(|error| error.to_string())?;
        if sojourn_model::injected_bug!(PoisonIsApplied) {
            return Ok(fragment);
        }
        validate_fragment(&fragment, entry.dot(), self.local_origin_and_last_seq(partition))
            .map_err(|error| error.to_string())?;
        Ok(fragment)
    }

    fn reject_entry(
        &self,
        partition: &mut PartitionState,
        entry: &LogEntry,
        reason: String,
    ) -> ApplyEntryOutcome {
        self.event_counters.rejected_entries.fetch_add(1, Ordering::Relaxed);
        partition.received_dots.mark_rejected(entry.dot(), self.env.clock.wall_ms());
        partition.mark_metadata_changed();
        // The record may now be missing a write, so request its full state from peers.
        self.incomplete_record_fetch_queue.push(entry.key);
        ApplyEntryOutcome::Rejected(reason)
    }

    /// Returns this node's identity as a writer (its origin), and the last sequence number that it assigned
    /// in the partition. A peer's write that claims this origin with a higher number is forged.
    pub(super) fn local_origin_and_last_seq(&self, partition: &PartitionState) -> LocallyAssignedWriteIds {
        let origin = self.local_origin();
        LocallyAssignedWriteIds { origin, last_seq: partition.last_assigned_seq(&origin) }
    }
}
