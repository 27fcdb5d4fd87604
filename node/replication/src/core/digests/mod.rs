//! Compares record digests, to repair differences that version vectors do not reveal.
//!
//! Records can change without a log entry, through an incomplete transfer or a quorum read. If the source
//! replica is lost before its entries arrive, the remaining replicas have equal version vectors but different
//! records. Peers with equal vectors therefore also compare digests. If a partition's digests keep differing,
//! each peer requests a transfer from the other, so both end up with the merged records.
//!
//! Under steady writes, the vectors of all partitions are never equal at the same time. Peers then exchange *samples*, and
//! compare each partition that has no write in flight between them.
//!
//! Digests also differ briefly because each replica deletes expired records by its own clock. A transfer that
//! changes nothing therefore doubles the delay before the next one.
//!
//! If one node differs in many partitions, all of its peers repair from it. So that they do not saturate it, each runs
//! one repair at a time, and pauses after one that changed nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};
use sojourn_proto::replication::v1::DigestSample;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    EventContext, LocalStorageView, PartitionDigests, PeerControlMessage, RegionMessage, ReplicationCore,
    SharedPartitionHashes,
};
use crate::vectors;

/// How long a partition's content may differ from a peer's copy before it is repaired, as a multiple of the
/// `gossip_stall_ms` setting. Until then, writes that are still in flight may resolve the difference.
const STALL_TIMEOUTS_BEFORE_REPAIR: u32 = 5;

/// How many consecutive comparisons must find that a partition's record hash differs from a peer's before the
/// partition is repaired.
const DIGEST_MISMATCHES_BEFORE_REPAIR: u32 = 3;

/// The maximum number of times that the delay before a partition repair is doubled after repairs that changed
/// nothing. With default settings, this caps the delay at 85 minutes.
const BACKOFF_DOUBLINGS_MAX: u32 = 10;

/// Tracks how long a partition's record hash has differed from a peer's, although both nodes have received
/// the same writes.
#[derive(Clone, Copy)]
pub(super) struct DigestMismatch {
    first_observed_at: Duration,
    observation_count: u32,
    /// Whether a comparison has confirmed the mismatch after its repair delay.
    is_repair_due: bool,
}

/// The anti-entropy repair state of one partition. It tracks the pending repair, and counts recent repairs
/// that changed nothing so that the next one can back off.
#[derive(Clone, Copy, Default)]
pub(super) struct PartitionRepairState {
    /// The partition when the repair was requested, which later shows whether the repair changed anything. `None` if
    /// no repair is pending.
    before_transfer: Option<DigestSample>,
    /// The number of consecutive repair transfers that are not known to have changed anything.
    consecutive_no_op_transfers: u32,
}

impl ReplicationCore {
    /// Returns one combined hash of this node's records in all partitions that it shares with `peer`.
    pub(super) fn hash_of_shared_partition_digests(
        &self,
        peer: ReplicaId,
        local_state: &dyn LocalStorageView,
    ) -> u128 {
        combine_partition_digests(&self.digests_of_shared_partitions(peer, local_state))
    }

    fn digests_of_shared_partitions(
        &self,
        peer: ReplicaId,
        local_state: &dyn LocalStorageView,
    ) -> PartitionDigests {
        let shared = self.peers.get(&peer).map_or(&[][..], |peer| &peer.shared_partitions);
        shared.iter().map(|partition| (*partition, local_state.digest(*partition))).collect()
    }

    /// Checks whether this node and a peer that has received the same writes also store the same records.
    /// Compares one hash over all partitions that they share. If that hash differs, sends the peer a separate
    /// hash for each partition.
    pub(super) fn compare_digests(
        &mut self,
        from: ReplicaId,
        peer_hashes: SharedPartitionHashes,
        context: &mut EventContext<'_>,
    ) {
        let local_digests = self.digests_of_shared_partitions(from, context.local_state);
        if combine_partition_digests(&local_digests) == peer_hashes.digests {
            self.digest_mismatches.retain(|(peer, _), _| *peer != from);
            // An empty reply lets the peer clear the mismatches that it has recorded.
            if peer_hashes.differed {
                context.send_message(from, PeerControlMessage::Digests(PartitionDigests::new()));
            }
        } else if !sojourn_model::injected_bug!(DigestsAreNotTold) {
            context.send_message(from, PeerControlMessage::Digests(local_digests));
        }
    }

    /// Returns the number of partitions whose records persistently differ from a peer's, including those that
    /// are being repaired.
    pub(crate) fn diverged_partition_count(&self) -> usize {
        let lasting = self
            .digest_mismatches
            .iter()
            .filter(|(_, difference)| difference.observation_count >= DIGEST_MISMATCHES_BEFORE_REPAIR);
        let repairs = self.anti_entropy_repairs.iter().filter(|(_, repair)| repair.before_transfer.is_some());
        let differing =
            lasting.map(|((_, partition), _)| *partition).chain(repairs.map(|(partition, _)| *partition));
        differing.collect::<BTreeSet<_>>().len()
    }

    /// Returns whether the record hash of any partition differed from the peer's at the last comparison.
    pub(super) fn has_digest_mismatch(&self, peer: ReplicaId) -> bool {
        self.digest_mismatches.keys().any(|(other, _)| *other == peer)
    }

    /// Compares a peer's per-partition record hashes with the local ones. Records or clears the mismatches,
    /// and starts repairs for those that persist.
    pub(super) fn on_digests(
        &mut self,
        from: ReplicaId,
        peer_digests: &PartitionDigests,
        context: &mut EventContext<'_>,
    ) {
        for (partition, local_digest) in self.digests_of_shared_partitions(from, context.local_state) {
            if peer_digests.get(&partition).is_none_or(|peer_digests| *peer_digests == local_digest) {
                self.digest_mismatches.remove(&(from, partition));
            } else {
                self.record_mismatch(from, partition, context);
            }
        }
        self.start_next_repair(context);
    }

    /// Samples the shared partitions for a peer whose version vectors differ, at most once per repair delay.
    pub(super) fn send_digest_samples(&mut self, to: ReplicaId, context: &EventContext<'_>) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let interval = Duration::from_millis(self.config.gossip_stall_ms) * STALL_TIMEOUTS_BEFORE_REPAIR;
        let Some(link) = peer.link.as_mut().filter(|link| context.now >= link.sampled_at + interval) else {
            return;
        };
        link.sampled_at = context.now;
        let samples =
            peer.shared_partitions.iter().map(|partition| sample(*partition, context.local_state)).collect();
        self.region_sync.outbox.push((to, RegionMessage::DigestSamples(samples)));
    }

    pub(super) fn on_digest_samples(
        &mut self,
        from: ReplicaId,
        samples: &[DigestSample],
        context: &mut EventContext<'_>,
    ) {
        let samples: BTreeMap<u32, &DigestSample> = samples.iter().map(|it| (it.partition, it)).collect();
        for partition in self.peers.get(&from).map(|peer| peer.shared_partitions.clone()).unwrap_or_default()
        {
            let ours = sample(partition, context.local_state);
            let Some(theirs) = samples.get(&ours.partition).filter(|it| it.vector_hash == ours.vector_hash)
            else {
                continue;
            };
            if theirs.digest != ours.digest {
                self.record_mismatch(from, partition, context);
            } else if self.digest_mismatches.remove(&(from, partition)).is_some()
                && self.digest_mismatches.keys().all(|(_, other)| *other != partition)
            {
                self.anti_entropy_repairs.remove(&partition);
            }
        }
        self.start_next_repair(context);
    }

    fn record_mismatch(&mut self, from: ReplicaId, partition: Partition, context: &EventContext<'_>) {
        let new_mismatch =
            DigestMismatch { first_observed_at: context.now, observation_count: 0, is_repair_due: false };
        let mut mismatch = self.digest_mismatches.get(&(from, partition)).copied().unwrap_or(new_mismatch);
        mismatch.observation_count = mismatch.observation_count.saturating_add(1);
        mismatch.is_repair_due = self.is_repair_due(partition, mismatch, context.now);
        self.digest_mismatches.insert((from, partition), mismatch);
    }

    pub(super) fn start_next_repair(&mut self, context: &mut EventContext<'_>) {
        let is_repairing = self.anti_entropy_repairs.values().any(|repair| repair.before_transfer.is_some());
        if is_repairing || context.now < self.next_repair_at {
            return;
        }
        let due = self.digest_mismatches.iter().filter(|((_, partition), mismatch)| {
            mismatch.is_repair_due && !self.source_peer_by_incoming_partition.contains_key(partition)
        });
        let Some((&(from, partition), &mismatch)) =
            due.min_by_key(|(_, mismatch)| mismatch.first_observed_at)
        else {
            return;
        };
        self.digest_mismatches.retain(|(_, other), _| *other != partition);
        // The partition counts as differing until a comparison succeeds. A futile repair must not restart an alert.
        self.digest_mismatches.insert(
            (from, partition),
            DigestMismatch { first_observed_at: context.now, is_repair_due: false, ..mismatch },
        );
        self.anti_entropy_repairs.entry(partition).or_default().before_transfer =
            Some(sample(partition, context.local_state));
        self.queued_transfer_sources.entry(partition).or_insert(from);
        self.start_queued_transfers(context);
    }

    fn is_repair_due(&self, partition: Partition, mismatch: DigestMismatch, now: Duration) -> bool {
        let ineffective_transfers =
            self.anti_entropy_repairs.get(&partition).map_or(0, |repair| repair.consecutive_no_op_transfers);
        let stalls = STALL_TIMEOUTS_BEFORE_REPAIR << ineffective_transfers.min(BACKOFF_DOUBLINGS_MAX);
        let delay = Duration::from_millis(self.config.gossip_stall_ms) * stalls;
        mismatch.observation_count >= DIGEST_MISMATCHES_BEFORE_REPAIR
            && now.saturating_sub(mismatch.first_observed_at) >= delay
    }

    /// Cancels a partition's queued repair after the peer to copy from has disconnected. The records are
    /// compared again when the peer reconnects.
    pub(super) fn cancel_repair(&mut self, partition: Partition) {
        if let Some(repair) = self.anti_entropy_repairs.get_mut(&partition) {
            repair.before_transfer = None;
        }
    }

    /// Updates a partition's repair backoff after a transfer has ended. The backoff grows if the transfer
    /// changed nothing, and is reset otherwise. Does nothing if no repair was pending.
    pub(super) fn record_repair_result(&mut self, partition: Partition, context: &EventContext<'_>) {
        let Some(repair) = self.anti_entropy_repairs.get_mut(&partition) else { return };
        let after = sample(partition, context.local_state);
        match repair.before_transfer.take() {
            // Concurrent writes hide the result. The next equal sample resets the backoff then.
            Some(before) if after.digest == before.digest || after.vector_hash != before.vector_hash => {
                repair.consecutive_no_op_transfers += 1;
                self.next_repair_at = context.now + Duration::from_millis(self.config.gossip_stall_ms);
            }
            Some(_) => drop(self.anti_entropy_repairs.remove(&partition)),
            None => {}
        }
    }
}

fn sample(partition: Partition, local_state: &dyn LocalStorageView) -> DigestSample {
    // A write between the two reads then changes the vector, which the peer has probably not reached.
    let digest = local_state.digest(partition) as u64;
    let vector_hash = vectors::hash(&[(partition, local_state.vector(partition))].into()) as u64;
    DigestSample { partition: partition.0.into(), vector_hash, digest }
}

fn combine_partition_digests(digests: &PartitionDigests) -> u128 {
    let bytes: Vec<u8> = digests.values().flat_map(|digest| digest.to_be_bytes()).collect();
    xxh3_128(&bytes)
}

#[cfg(test)]
mod tests;
