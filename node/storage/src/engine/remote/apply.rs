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
use sojourn_model::validate::replicated::{Own, newest_hlc, validate_fragment};

use super::merge::Merged;
use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::log::LogEntry;
use crate::engine::partition::vectors::Added;
use crate::engine::partition::{Loaded, PartitionState};
use crate::engine::shared::{Cell, Shared};

/// A remote entry that failed validation. It changed no record, and must not be forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The partition that the entry belongs to.
    pub partition: Partition,
    /// The ID of the rejected write.
    pub dot: Dot,
    /// The reason for the rejection, for log messages.
    pub reason: String,
}

/// The result of applying a batch of remote entries.
#[derive(Debug, Default)]
pub struct Applied {
    /// The entries that this replica now has, both new ones and duplicates. The caller should confirm them.
    pub present: Vec<(Partition, Dot)>,
    /// The newly applied entries, in input order. The caller should forward them.
    pub new: Vec<Arc<LogEntry>>,
    /// The entries that were rejected as malformed or invalid.
    pub refused: Vec<Refused>,
    /// The number of entries that were deferred because their timestamps are too far in the future. The
    /// engine applies them once they are due, and they must not be confirmed before then.
    pub held: usize,
    /// The number of entries that were dropped, for example because a buffer was full. Gossip delivers them
    /// again.
    pub dropped: usize,
}

/// The result of one attempt to apply a remote entry.
enum Outcome {
    New(Arc<LogEntry>),
    Known,
    Deferred {
        due_ms: u64,
    },
    Dropped,
    Refused(String),
    /// The record must be read from the store first.
    Cold {
        evictions: u64,
    },
}

impl Engine {
    /// Merges log entries from other replicas. Entries may be out of order, duplicated or have gaps.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] or [`EngineError::Store`] if the disk fails. The entries before the
    /// failure stay applied, and it is safe to retry the whole batch.
    pub async fn apply(&self, entries: Vec<LogEntry>) -> Result<Applied, EngineError> {
        self.shared.apply(entries).await
    }

    /// Waits until every entry appended to the log so far is synced to disk.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] if a sync failed or the engine has stopped.
    pub async fn synced(&self) -> Result<(), EngineError> {
        match self.shared.log.newest() {
            Some(block) => self.shared.log.synced(block).await,
            None => Ok(()),
        }
    }
}

impl Shared {
    pub(in crate::engine) async fn apply(
        self: &Arc<Self>,
        entries: Vec<LogEntry>,
    ) -> Result<Applied, EngineError> {
        let mut applied = Applied::default();
        for entry in entries {
            self.wait_for_room().await?;
            let (partition, cell) = self.cell_of(&entry.key)?;
            let dot = entry.dot();
            match self.apply_entry(cell, entry, &mut applied).await? {
                Outcome::New(entry) => {
                    cell.advanced.notify_waiters();
                    applied.new.push(entry);
                    applied.present.push((partition, dot));
                }
                Outcome::Known => applied.present.push((partition, dot)),
                Outcome::Refused(reason) => {
                    // A rejected entry can advance the version vector without reaching the log, so wake
                    // everything that waits on the vector.
                    cell.advanced.notify_waiters();
                    self.jumped();
                    applied.refused.push(Refused { partition, dot, reason });
                }
                Outcome::Dropped => applied.dropped += 1,
                Outcome::Deferred { .. } | Outcome::Cold { .. } => {}
            }
            self.evict_from(cell);
        }
        Ok(applied)
    }

    async fn apply_entry(
        self: &Arc<Self>,
        cell: &Cell,
        entry: LogEntry,
        applied: &mut Applied,
    ) -> Result<Outcome, EngineError> {
        let mut loaded = None;
        loop {
            match self.with(cell, |state| self.merge_entry(state, &entry, loaded.as_ref()))? {
                Outcome::Cold { evictions } => loaded = Some(self.load(entry.key, evictions).await?),
                Outcome::Deferred { due_ms } => {
                    let is_deferred = self.deferred.lock().add(due_ms, entry, self.config.held_bytes_max);
                    self.deferred_added.notify_one();
                    *(if is_deferred { &mut applied.held } else { &mut applied.dropped }) += 1;
                    return Ok(Outcome::Deferred { due_ms });
                }
                done => return Ok(done),
            }
        }
    }

    fn merge_entry(
        &self,
        partition: &mut PartitionState,
        entry: &LogEntry,
        loaded: Option<&Loaded>,
    ) -> Result<Outcome, EngineError> {
        let dot = entry.dot();
        // An entry of a retired origin is either a late duplicate, or comes from a node that started from an
        // old snapshot. In the second case it is not stored here, so it must not be confirmed.
        if partition.leftovers().is_some() || partition.vectors.retired().contains(dot.origin) {
            return Ok(Outcome::Dropped);
        }
        if partition.vectors.contains(dot) {
            return Ok(Outcome::Known);
        }
        // This node's own writes come back from peers if it released the partition and was assigned it again.
        // An entry with its origin and a sequence number that it never assigned is forged.
        let is_invented = dot.origin == self.origin() && dot.seq > partition.last_given(&dot.origin);
        if dot.seq == 0 || is_invented || dot.origin.replica.0 == 0 {
            return Ok(Outcome::Refused("the entry has an invalid origin or sequence number".into()));
        }
        if !partition.vectors.has_room_for(dot) {
            return Ok(Outcome::Dropped);
        }
        let fragment = match self.validated(partition, entry) {
            Ok(fragment) => fragment,
            Err(_) if sojourn_model::injected_bug!(PoisonIsPassedOn) => {
                return Ok(Outcome::New(Arc::new(entry.clone())));
            }
            Err(reason) => return Ok(self.refuse(partition, entry, reason)),
        };
        let now_ms = self.env.clock.wall_ms();
        let hlc = newest_hlc(&fragment);
        if self.clock.lock().observe(hlc, now_ms, self.config.clock_offset_max_ms).is_err() {
            // The upper 48 bits of a timestamp are wall clock milliseconds. The entry is due once they are
            // within the allowed clock offset.
            let due_ms = (hlc >> 16).saturating_sub(self.config.clock_offset_max_ms);
            return Ok(Outcome::Deferred { due_ms });
        }
        if let Some(patch) = self.patch_for(partition, &entry.key, &fragment) {
            let apply =
                |partition: &mut PartitionState| self.apply_patch(partition, entry.key, patch, &fragment);
            return self.log_entry(partition, entry, hlc, apply);
        }
        let change = match self.merge_into(partition, entry.key, fragment, loaded, now_ms) {
            Ok(Merged::Cold { evictions }) => return Ok(Outcome::Cold { evictions }),
            // Log the entry even though it changes nothing. Otherwise, its origin's sequence numbers would
            // have a gap.
            Ok(Merged::Unchanged | Merged::TooLate) => None,
            Ok(Merged::Changed(change)) => Some(change),
            Err(error) => return Ok(self.refuse(partition, entry, error.to_string())),
        };
        self.log_entry(partition, entry, hlc, |partition| {
            if let Some(change) = change {
                self.apply_change(partition, entry.key, change);
            }
        })
    }

    /// Appends an entry to the log, and then calls `apply` to change its record. If the append fails, the
    /// record is unchanged.
    fn log_entry(
        &self,
        partition: &mut PartitionState,
        entry: &LogEntry,
        hlc: u64,
        apply: impl FnOnce(&mut PartitionState),
    ) -> Result<Outcome, EngineError> {
        let (dot, block) = (entry.dot(), self.log.append(entry.view(), hlc, u64::MAX)?);
        if partition.vectors.add(dot) != Added::New {
            return Ok(Outcome::Known);
        }
        partition.index.add(dot, block);
        partition.logged(block);
        apply(partition);
        Ok(Outcome::New(Arc::new(entry.clone())))
    }

    /// Decodes and validates an entry's fragment.
    fn validated(&self, partition: &PartitionState, entry: &LogEntry) -> Result<Session, String> {
        let fragment = Session::decode(&entry.fragment, &self.decode).map_err(|error| error.to_string())?;
        if sojourn_model::injected_bug!(PoisonIsApplied) {
            return Ok(fragment);
        }
        validate_fragment(&fragment, entry.dot(), self.own(partition)).map_err(|error| error.to_string())?;
        Ok(fragment)
    }

    fn refuse(&self, partition: &mut PartitionState, entry: &LogEntry, reason: String) -> Outcome {
        self.counters.refused_entries.fetch_add(1, Ordering::Relaxed);
        partition.vectors.refuse(entry.dot(), self.env.clock.wall_ms());
        partition.touch_metadata();
        // The record may now be missing a write, so request its full state from peers.
        self.partial_keys.push(entry.key);
        Outcome::Refused(reason)
    }

    /// Returns this node's origin and its last sequence number in the partition, for detecting forged writes.
    pub(super) fn own(&self, partition: &PartitionState) -> Own {
        let origin = self.origin();
        Own { origin, seq: partition.last_given(&origin) }
    }
}
