//! Compares record digests, to repair differences that version vectors do not reveal.
//!
//! Records can change without a log entry, through an incomplete transfer or a quorum read. If the source
//! replica is lost before its entries arrive, the remaining replicas have equal version vectors but different
//! records. Peers with equal vectors therefore also compare digests. If a partition's digests keep differing,
//! each peer requests a transfer from the other, so both end up with the merged records.
//!
//! Digests also differ briefly because each replica deletes expired records by its own clock. A transfer that
//! changes nothing therefore doubles the delay before the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};
use xxhash_rust::xxh3::xxh3_128;

use super::{Context, Core, Hashes, Held, Message};

/// The digest of each partition's records.
pub(crate) type PartitionDigests = BTreeMap<Partition, u128>;

/// How long a digest mismatch must last before it is repaired, in multiples of `gossip_stall_ms`. Until then,
/// in-flight entries may still resolve it.
const STALLS_MIN: u32 = 5;

/// How many consecutive comparisons must find a mismatch before it is repaired.
const SEEN_MIN: u32 = 3;

/// The maximum number of times that the repair delay is doubled. With default settings, this caps the delay
/// at 85 minutes.
const DOUBLINGS_MAX: u32 = 10;

/// A partition whose digest differs from a peer's although the version vectors are equal.
#[derive(Clone, Copy)]
pub(super) struct Difference {
    since: Duration,
    seen: u32,
}

/// The state of a partition's current repair, and the backoff from earlier repairs.
#[derive(Clone, Copy, Default)]
pub(super) struct Repair {
    /// The local digest at the time a repair transfer was requested. `None` if no repair is pending.
    before: Option<u128>,
    /// The number of consecutive repair transfers that changed nothing.
    in_vain: u32,
}

impl Core {
    /// Returns one hash of the digests of all partitions that are shared with `peer`.
    pub(super) fn digests_hash(&self, peer: ReplicaId, held: &dyn Held) -> u128 {
        hash(&self.shared_digests(peer, held))
    }

    fn shared_digests(&self, peer: ReplicaId, held: &dyn Held) -> PartitionDigests {
        let shared = self.peers.get(&peer).map_or(&[][..], |peer| &peer.shared);
        shared.iter().map(|partition| (*partition, held.digest(*partition))).collect()
    }

    /// Compares digest hashes with a peer whose version vectors equal this node's. If the hashes differ,
    /// replies with the digest of each partition.
    pub(super) fn compare_digests(&mut self, from: ReplicaId, theirs: Hashes, context: &mut Context<'_>) {
        let mine = self.shared_digests(from, context.held);
        if hash(&mine) == theirs.digests {
            self.differences.retain(|(peer, _), _| *peer != from);
            // An empty reply lets the peer clear the mismatches that it has recorded.
            if theirs.differed {
                context.send(from, Message::Digests(PartitionDigests::new()));
            }
        } else if !sojourn_model::injected_bug!(DigestsAreNotTold) {
            context.send(from, Message::Digests(mine));
        }
    }

    /// Returns the number of partitions whose digests persistently differ from a peer's, including those
    /// being repaired.
    pub(crate) fn differing_partitions(&self) -> usize {
        let lasting = self.differences.iter().filter(|(_, difference)| difference.seen >= SEEN_MIN);
        let repairs = self.repairs.iter().filter(|(_, repair)| repair.before.is_some());
        let differing =
            lasting.map(|((_, partition), _)| *partition).chain(repairs.map(|(partition, _)| *partition));
        differing.collect::<BTreeSet<_>>().len()
    }

    /// Returns whether any digest differed from the peer's at the last comparison.
    pub(super) fn differs_from(&self, peer: ReplicaId) -> bool {
        self.differences.keys().any(|(of, _)| *of == peer)
    }

    /// Handles a peer's digests: records or clears mismatches, and starts repairs for those that persist.
    pub(super) fn digests(&mut self, from: ReplicaId, theirs: &PartitionDigests, context: &mut Context<'_>) {
        for (partition, mine) in self.shared_digests(from, context.held) {
            let place = (from, partition);
            if theirs.get(&partition).is_none_or(|theirs| *theirs == mine) {
                self.differences.remove(&place);
                continue;
            }
            let begun = Difference { since: context.now, seen: 0 };
            let difference = self.differences.entry(place).or_insert(begun);
            difference.seen = difference.seen.saturating_add(1);
            let difference = *difference;
            if self.is_lasting(partition, difference, context.now) {
                self.repair(partition, from, mine);
            }
        }
        self.start_transfers(context);
    }

    fn is_lasting(&self, partition: Partition, difference: Difference, now: Duration) -> bool {
        let in_vain = self.repairs.get(&partition).map_or(0, |repair| repair.in_vain);
        let stalls = STALLS_MIN << in_vain.min(DOUBLINGS_MAX);
        let patience = Duration::from_millis(self.config.gossip_stall_ms) * stalls;
        difference.seen >= SEEN_MIN && now.saturating_sub(difference.since) >= patience
    }

    fn repair(&mut self, partition: Partition, from: ReplicaId, digest: u128) {
        if self.transfers.contains_key(&partition) {
            return;
        }
        self.differences.retain(|(_, of), _| *of != partition);
        self.repairs.entry(partition).or_default().before = Some(digest);
        self.transfers_waiting.entry(partition).or_insert(from);
    }

    /// Cancels a queued repair because its source peer has disconnected. The digests are compared again when
    /// the peer reconnects.
    pub(super) fn repair_given_up(&mut self, partition: Partition) {
        if let Some(repair) = self.repairs.get_mut(&partition) {
            repair.before = None;
        }
    }

    /// Updates a partition's repair backoff after a transfer has ended. Does nothing if no repair was
    /// pending.
    pub(super) fn repaired(&mut self, partition: Partition, held: &dyn Held) {
        let Some(repair) = self.repairs.get_mut(&partition) else { return };
        match repair.before.take() {
            Some(before) if held.digest(partition) == before => repair.in_vain += 1,
            Some(_) => drop(self.repairs.remove(&partition)),
            None => {}
        }
    }
}

fn hash(digests: &PartitionDigests) -> u128 {
    let bytes: Vec<u8> = digests.values().flat_map(|digest| digest.to_be_bytes()).collect();
    xxh3_128(&bytes)
}

#[cfg(test)]
mod tests;
