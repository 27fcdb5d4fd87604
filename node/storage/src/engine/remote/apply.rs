//! Validates and merges log entries from other replicas.
//!
//! A rejected entry changes no record, and is never logged, confirmed, forwarded or served. If its origin and
//! sequence number are valid, the version vector still counts it as received. Otherwise, peers would keep
//! resending every later write of that origin, and causal tokens that include those writes would never be
//! satisfied. The engine remembers the rejected dot, so that it can still accept an intact copy from another
//! peer. It also requests the session's full state.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::{Dot, Partition, Session};
use sojourn_model::validate::replicated::{LocalWrites, newest_hlc, validate_fragment};

use super::merge::MergeOutcome;
use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::log::LogEntry;
use crate::engine::partition::vectors::AddOutcome;
use crate::engine::partition::{LoadedRecord, PartitionState};
use crate::engine::shared::{PartitionCell, Shared};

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
    /// The newly applied entries, in input order. The caller should forward them to any replicas that it
    /// relays for.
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
enum EntryOutcome {
    New(Arc<LogEntry>),
    Duplicate,
    Deferred {
        due_ms: u64,
    },
    Dropped,
    Rejected(String),
    /// The entry's record is not cached, and must be read from the store before the next attempt.
    CacheMiss {
        evictions: u64,
    },
}

impl Engine {
    /// Applies log entries from other replicas to the local records. The entries may be out of order,
    /// duplicated or have gaps.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] or [`EngineError::Store`] if the disk fails. The entries before the
    /// failure stay applied, and it is safe to retry the whole batch.
    pub async fn apply(&self, entries: Vec<LogEntry>) -> Result<AppliedEntries, EngineError> {
        self.shared.apply_remote_entries(entries).await
    }

    /// Waits until every entry appended to the log so far is synced to disk.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] if a sync failed or the engine has stopped.
    pub async fn wait_until_synced(&self) -> Result<(), EngineError> {
        match self.shared.log.newest_block() {
            Some(block) => self.shared.log.wait_until_synced(block).await,
            None => Ok(()),
        }
    }
}

impl Shared {
    pub(in crate::engine) async fn apply_remote_entries(
        self: &Arc<Self>,
        entries: Vec<LogEntry>,
    ) -> Result<AppliedEntries, EngineError> {
        let mut applied = AppliedEntries::default();
        for entry in entries {
            self.wait_for_write_capacity().await?;
            let (partition, cell) = self.cell_for_key(&entry.key)?;
            let dot = entry.dot();
            match self.apply_entry(cell, entry, &mut applied).await? {
                EntryOutcome::New(entry) => {
                    cell.vector_advanced.notify_waiters();
                    applied.new.push(entry);
                    applied.present.push((partition, dot));
                }
                EntryOutcome::Duplicate => applied.present.push((partition, dot)),
                EntryOutcome::Rejected(reason) => {
                    // A rejected entry can advance the version vector without reaching the log, so wake
                    // everything that waits on the vector.
                    cell.vector_advanced.notify_waiters();
                    self.notify_unlogged_advance();
                    applied.refused.push(RejectedEntry { partition, dot, reason });
                }
                EntryOutcome::Dropped => applied.dropped += 1,
                EntryOutcome::Deferred { .. } | EntryOutcome::CacheMiss { .. } => {}
            }
            self.evict_a_few_records(cell);
        }
        Ok(applied)
    }

    async fn apply_entry(
        self: &Arc<Self>,
        cell: &PartitionCell,
        entry: LogEntry,
        applied: &mut AppliedEntries,
    ) -> Result<EntryOutcome, EngineError> {
        let mut loaded = None;
        loop {
            match self.with_partition(cell, |state| self.merge_entry(state, &entry, loaded.as_ref()))? {
                EntryOutcome::CacheMiss { evictions } => {
                    loaded = Some(self.load_record(entry.key, evictions).await?)
                }
                EntryOutcome::Deferred { due_ms } => {
                    let is_deferred =
                        self.deferred_writes.lock().add(due_ms, entry, self.config.held_bytes_max);
                    self.deferred_write_added.notify_one();
                    *(if is_deferred { &mut applied.held } else { &mut applied.dropped }) += 1;
                    return Ok(EntryOutcome::Deferred { due_ms });
                }
                outcome => return Ok(outcome),
            }
        }
    }

    fn merge_entry(
        &self,
        partition: &mut PartitionState,
        entry: &LogEntry,
        loaded: Option<&LoadedRecord>,
    ) -> Result<EntryOutcome, EngineError> {
        let dot = entry.dot();
        // An entry of a retired origin is either a late duplicate, or comes from a node that started from an
        // old snapshot. In the second case it is not stored here, so it must not be confirmed.
        if partition.pending_cleanup().is_some() || partition.vectors.retired().contains(dot.origin) {
            return Ok(EntryOutcome::Dropped);
        }
        if partition.vectors.contains(dot) {
            return Ok(EntryOutcome::Duplicate);
        }
        // This node's own writes come back from peers if it released the partition and was assigned it again.
        // An entry with its origin and a sequence number that it never assigned is forged.
        let is_forged = dot.origin == self.origin() && dot.seq > partition.last_assigned_seq(&dot.origin);
        if dot.seq == 0 || is_forged || dot.origin.replica.0 == 0 {
            return Ok(EntryOutcome::Rejected("the entry has an invalid origin or sequence number".into()));
        }
        if !partition.vectors.has_capacity_for(dot) {
            return Ok(EntryOutcome::Dropped);
        }
        let fragment = match self.decode_and_validate_fragment(partition, entry) {
            Ok(fragment) => fragment,
            Err(_) if sojourn_model::injected_bug!(PoisonIsPassedOn) => {
                return Ok(EntryOutcome::New(Arc::new(entry.clone())));
            }
            Err(reason) => return Ok(self.reject_entry(partition, entry, reason)),
        };
        let now_ms = self.env.clock.wall_ms();
        let hlc = newest_hlc(&fragment);
        if self.hlc.lock().observe(hlc, now_ms, self.config.clock_offset_max_ms).is_err() {
            // The upper 48 bits of a timestamp are wall clock milliseconds. The entry is due once they are
            // within the allowed clock offset.
            let due_ms = (hlc >> 16).saturating_sub(self.config.clock_offset_max_ms);
            return Ok(EntryOutcome::Deferred { due_ms });
        }
        if let Some(patch) = self.build_merge_patch(partition, &entry.key, &fragment) {
            let apply =
                |partition: &mut PartitionState| self.apply_patch(partition, entry.key, patch, &fragment);
            return self.append_and_apply(partition, entry, hlc, apply);
        }
        let change = match self.compute_merge(partition, entry.key, fragment, loaded, now_ms) {
            Ok(MergeOutcome::CacheMiss { evictions }) => return Ok(EntryOutcome::CacheMiss { evictions }),
            // Log the entry even though it changes nothing. Otherwise, its origin's sequence numbers would
            // have a gap.
            Ok(MergeOutcome::Unchanged | MergeOutcome::PastRetention) => None,
            Ok(MergeOutcome::Changed(change)) => Some(change),
            Err(error) => return Ok(self.reject_entry(partition, entry, error.to_string())),
        };
        self.append_and_apply(partition, entry, hlc, |partition| {
            if let Some(change) = change {
                self.apply_change(partition, entry.key, change);
            }
        })
    }

    /// Appends an entry to the log, and then calls `apply` to change its record. If the append fails, the
    /// record is unchanged.
    fn append_and_apply(
        &self,
        partition: &mut PartitionState,
        entry: &LogEntry,
        hlc: u64,
        apply: impl FnOnce(&mut PartitionState),
    ) -> Result<EntryOutcome, EngineError> {
        let dot = entry.dot();
        let block = self.log.append(entry.view(), hlc, u64::MAX)?;
        if partition.vectors.add(dot) != AddOutcome::New {
            return Ok(EntryOutcome::Duplicate);
        }
        partition.log_index.add(dot, block);
        partition.record_logged_block(block);
        apply(partition);
        Ok(EntryOutcome::New(Arc::new(entry.clone())))
    }

    /// Decodes and validates the change that a log entry carries (its fragment). Returns the reason as the
    /// error if it is invalid.
    fn decode_and_validate_fragment(
        &self,
        partition: &PartitionState,
        entry: &LogEntry,
    ) -> Result<Session, String> {
        let fragment =
            Session::decode(&entry.fragment, &self.decode_limits).map_err(|error| error.to_string())?;
        if sojourn_model::injected_bug!(PoisonIsApplied) {
            return Ok(fragment);
        }
        validate_fragment(&fragment, entry.dot(), self.local_writes(partition))
            .map_err(|error| error.to_string())?;
        Ok(fragment)
    }

    fn reject_entry(&self, partition: &mut PartitionState, entry: &LogEntry, reason: String) -> EntryOutcome {
        self.counters.rejected_entries.fetch_add(1, Ordering::Relaxed);
        partition.vectors.mark_rejected(entry.dot(), self.env.clock.wall_ms());
        partition.mark_metadata_changed();
        // The record may now be missing a write, so request its full state from peers.
        self.partial_keys.push(entry.key);
        EntryOutcome::Rejected(reason)
    }

    /// Returns this node's origin and the last sequence number that it assigned in the partition. A
    /// replicated write that claims this origin with a higher number is forged.
    pub(super) fn local_writes(&self, partition: &PartitionState) -> LocalWrites {
        let origin = self.origin();
        LocalWrites { origin, last_seq: partition.last_assigned_seq(&origin) }
    }
}

#[deprecated(note = "renamed to `RejectedEntry`")]
#[doc(hidden)]
pub type Refused = RejectedEntry;

#[deprecated(note = "renamed to `AppliedEntries`")]
#[doc(hidden)]
pub type Applied = AppliedEntries;

impl Engine {
    #[deprecated(note = "renamed to `wait_until_synced`")]
    #[doc(hidden)]
    pub async fn synced(&self) -> Result<(), EngineError> {
        self.wait_until_synced().await
    }
}
