//! Merges full record states from peers, which arrive through partition transfers, repairs and fetches of
//! incomplete records.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, Session, VersionVector};
use sojourn_model::validate::replicated::{check_no_forged_local_writes, newest_hlc};

use super::merge::MergeOutcome;
use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::PartitionState;
use crate::engine::shared::{EngineShared, SharedPartitionState, unknown_partition_error};

const RECORDS_PER_YIELD: usize = 32;
/// A chunk of larger records may have too few of them to yield.
const LARGE_RECORD_BYTES: usize = 4 << 10;

/// What a peer guarantees about the writes in a batch of full records that it sent.
///
/// The guarantee consists of up to two version vectors: `whole` is a lower bound on the included writes, and
/// `seen` is an upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WritesInPeerRecords {
    /// The records that the peer sent may be missing any write. Only an upper bound on their writes is known.
    Unknown {
        /// An upper bound on the writes in the peer's records: they contain no write beyond this version
        /// vector.
        seen: VersionVector,
    },
    /// The peer guarantees that each record contains all of its writes up to a known version vector. There is
    /// no such guarantee for the partition's other records.
    EachRecord {
        /// The writes that the peer's records are guaranteed to include. Each record has all of its own
        /// writes up to this version vector.
        whole: VersionVector,
        /// An upper bound on the writes in the peer's records: they contain no write beyond this version
        /// vector.
        seen: VersionVector,
    },
    /// The records are the last batch of a transfer, which copies a whole partition from a peer. Together,
    /// the batches include all of the partition's writes up to the version vector `whole`.
    Partition {
        /// The writes that the copied records are guaranteed to contain. They may also contain later writes.
        whole: VersionVector,
        /// The writes that the transferred records may contain, as a version vector. The records contain no
        /// write beyond this vector.
        seen: VersionVector,
    },
}

impl WritesInPeerRecords {
    fn writes_guaranteed_to_be_included(&self) -> Option<&VersionVector> {
        match self {
            Self::Unknown { .. } => None,
            Self::EachRecord { whole, .. } | Self::Partition { whole, .. } => Some(whole),
        }
    }

    /// Call this under the same lock as the change, because a reader's causal token must cover the record's writes.
    fn track_writes_in_changed_record(&self, partition: &mut PartitionState, key: Key, now: Duration) {
        match self {
            Self::EachRecord { whole, seen } => {
                if !sojourn_model::injected_bug!(TokenForgetsRepairs) {
                    partition.track_writes_copied_from_peer(key, (whole, seen), now);
                }
            }
            Self::Unknown { seen } | Self::Partition { seen, .. } => {
                if !sojourn_model::injected_bug!(TokenForgetsTransfers) {
                    partition.track_writes_in_transferred_record(key, seen, now);
                }
            }
        }
    }
}

/// The result of merging one full state from a peer.
enum PeerRecordMergeOutcome {
    Merged,
    Rejected,
    /// The received record was not merged, because its timestamp is too far ahead of this node's clock.
    TimestampTooFarAhead,
}

impl Engine {
    /// Merges a peer's copies of whole records into one partition. This is used to copy a partition, to
    /// repair a replica, and to complete records of which this node has only some writes.
    ///
    /// If this node has lost a record on disk, it restores the record only from a copy that is guaranteed to
    /// contain all the lost writes.
    ///
    /// The peer sends empty bytes for a record that it does not have in full. If the peer is sending the
    /// whole partition (`WritesInPeerRecords::Partition`), this node then marks that record as incomplete, and
    /// fetches it from other peers.
    ///
    /// # Errors
    /// Returns [`SessionCommandError::InvalidArgument`](crate::engine::StepError::InvalidArgument) if a record is
    /// malformed, invalid or belongs to another partition. Returns [`EngineError::NotReady`] if a record's
    /// timestamp is further ahead than tolerated clock skew can explain, in which case a later retry may
    /// succeed. In both cases, the other records are merged, but the partition's version vector does not
    /// advance.
    pub async fn merge_peer_records(
        &self,
        partition: Partition,
        states: Vec<(Key, Bytes)>,
        covered: WritesInPeerRecords,
    ) -> Result<(), EngineError> {
        let shared = &self.shared;
        let cell = shared.partition_cell(partition).ok_or_else(|| unknown_partition_error(partition))?;
        if !matches!(covered, WritesInPeerRecords::EachRecord { .. }) {
            cell.state.lock().prune_writes_ahead_of_log(shared.env.clock.monotonic());
        }
        if cell.state.lock().pending_disk_cleanup().is_some() {
            return Err(EngineError::not_ready(
                "the partition was released, and its data is still being deleted",
            ));
        }
        let mut rejected_count = 0usize;
        let mut future_count = 0usize;
        for (number, (key, state)) in (1_usize..).zip(states) {
            if number.is_multiple_of(RECORDS_PER_YIELD) || state.len() >= LARGE_RECORD_BYTES {
                tokio::task::yield_now().await;
            }
            shared.wait_for_write_capacity().await?;
            if self.partition_for_key(&key) != partition {
                rejected_count += 1;
                continue;
            }
            if state.is_empty() {
                shared.queue_fetch_from_other_peers(cell, key, &covered);
                continue;
            }
            match shared.merge_record_from_peer(cell, key, &state, &covered).await? {
                PeerRecordMergeOutcome::Merged => {}
                PeerRecordMergeOutcome::Rejected => rejected_count += 1,
                PeerRecordMergeOutcome::TimestampTooFarAhead => future_count += 1,
            }
        }
        if rejected_count > 0 {
            let detail = format!("contains {rejected_count} malformed or invalid records");
            return Err(EngineError::invalid_argument("states", detail));
        }
        if future_count > 0 {
            let detail = format!("{future_count} records have timestamps too far ahead of this node's clock");
            return Err(EngineError::NotReady { detail });
        }
        if let WritesInPeerRecords::Partition { mut whole, .. } = covered {
            let local_origin = shared.local_origin();
            shared.with_partition_lock(cell, |state| {
                // A peer must not advance this node's origin past the last sequence number that this node
                // assigned. The next local write would be numbered after it, leaving a gap that no node can
                // fill.
                let last_assigned_seq = state.last_assigned_seq(&local_origin);
                whole.dots.entry(local_origin).and_modify(|seq| *seq = last_assigned_seq.min(*seq));
                whole.dots.retain(|_, seq| *seq > 0);
                shared.adopt_writes_without_entries(state, |dots| {
                    dots.mark_transferred_writes_received(&whole)
                });
                state.mark_metadata_changed();
            });
            cell.version_vector_advanced_notify.notify_waiters();
            shared.notify_unlogged_vector_change();
        }
        Ok(())
    }
}

impl EngineShared {
    /// Handles a record that the sender of a partition transfer could not supply in full, by queuing a fetch
    /// from other peers. Does nothing unless `covered` is `WritesInPeerRecords::Partition`.
    fn queue_fetch_from_other_peers(
        &self,
        cell: &SharedPartitionState,
        key: Key,
        covered: &WritesInPeerRecords,
    ) {
        let WritesInPeerRecords::Partition { whole, .. } = covered else { return };
        self.with_partition_lock(cell, |partition| partition.mark_record_missing_from_transfer(key, whole));
        self.incomplete_record_fetch_queue.push(key);
    }

    async fn merge_record_from_peer(
        self: &Arc<Self>,
        cell: &SharedPartitionState,
        key: Key,
        state: &Bytes,
        covered: &WritesInPeerRecords,
    ) -> Result<PeerRecordMergeOutcome, EngineError> {
        let Ok(session) = Session::decode(state, &self.decode_limits) else {
            return Ok(PeerRecordMergeOutcome::Rejected);
        };
        let now_ms = self.env.clock.wall_ms();
        if sojourn_model::injected_bug!(TransferDropsRevocations) && session.body().is_none() {
            return Ok(PeerRecordMergeOutcome::Merged);
        }
        let mut loaded = None;
        loop {
            let now = self.env.clock.monotonic();
            let merge = |partition: &mut PartitionState| {
                if check_no_forged_local_writes(&session, self.local_origin_and_last_seq(partition)).is_err()
                {
                    return Err(PeerRecordMergeOutcome::Rejected);
                }
                // A state with a timestamp too far in the future is not merged, and does not advance this
                // node's clock.
                if self.accept_remote_timestamp(newest_hlc(&session), now_ms).is_err() {
                    return Err(PeerRecordMergeOutcome::TimestampTooFarAhead);
                }
                match self.compute_merge(partition, key, session.clone(), loaded.as_ref(), now_ms) {
                    Ok(MergeOutcome::CacheMiss { evictions_before_disk_read }) => {
                        return Ok(Some(evictions_before_disk_read));
                    }
                    // The session's retention period has ended, so a lost copy no longer needs repair.
                    Ok(MergeOutcome::RetentionExpired) => partition.abandon_repair(key),
                    // Ignore a state that may be missing some of a lost record's writes. The record stays
                    // lost.
                    Ok(_)
                        if !partition.try_accept_peer_copy_of_record(
                            &key,
                            covered.writes_guaranteed_to_be_included(),
                            now,
                        ) => {}
                    Ok(MergeOutcome::Changed(change)) => {
                        self.apply_record_change(partition, key, change);
                        // The log has no entry for this change, so only a checkpoint can make it durable.
                        partition.mark_record_has_unlogged_writes(key);
                        self.repair_history.lock().push(key, self.config.partition_count);
                        covered.track_writes_in_changed_record(partition, key, now);
                    }
                    Ok(MergeOutcome::Unchanged) if session.complete => {
                        partition.mark_record_as_needing_no_repair(&key)
                    }
                    Ok(MergeOutcome::Unchanged) => {}
                    Err(_) => return Err(PeerRecordMergeOutcome::Rejected),
                }
                Ok(None)
            };
            match self.with_partition_lock(cell, merge) {
                Ok(Some(evictions_before_disk_read)) => {
                    loaded = Some(self.load_record(key, evictions_before_disk_read).await?)
                }
                Ok(None) => break,
                Err(outcome) => return Ok(outcome),
            }
        }
        self.evict_a_few_records(cell);
        Ok(PeerRecordMergeOutcome::Merged)
    }
}
