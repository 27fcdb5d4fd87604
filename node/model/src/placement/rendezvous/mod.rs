//! Weighted rendezvous hashing in integer arithmetic.
//!
//! A node's score for a partition is `-weight / ln(u)`, where `u` is a hash of the node and the partition,
//! uniform in (0, 1). The nodes with the highest scores store the partition. Each score depends on only one
//! node, so a node that joins or leaves moves only the partitions that it gains or loses.
//!
//! All nodes must compute the same layout. The logarithm therefore uses fixed-point arithmetic, because
//! floating-point results can differ between processors and libraries.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Layout, LayoutNode, RegionReplicas};
use crate::session::ReplicaId;

/// The seed of the hash that assigns partitions to nodes. Changing it would change that assignment in every
/// cluster.
const PLACEMENT_HASH_SEED: u64 = 0x736f_6a6f_7572_6e01;

/// The number of fractional bits in a fixed-point logarithm.
const LOG2_FRACTION_BITS: u32 = 32;

impl Layout {
    /// Assigns partitions to `nodes`. There are `partition_count` session partitions, followed by one
    /// partition for policies and per-user records, which every node stores.
    ///
    /// Each session partition gets `replicas_per_region` replicas in every region, in distinct zones where
    /// possible. A region with fewer nodes uses all of them. The order of `nodes` does not matter, and a
    /// weight of 0 counts as 1.
    #[must_use]
    pub fn compute(
        version: u64,
        partition_count: u32,
        replicas_per_region: u32,
        nodes: &[LayoutNode],
    ) -> Self {
        let mut regions: BTreeMap<&str, Vec<&LayoutNode>> = BTreeMap::new();
        for node in nodes {
            regions.entry(&node.region).or_default().push(node);
        }
        let sessions = (0..partition_count)
            .map(|partition| choose_partition_replicas(partition, replicas_per_region, &regions));
        let global = choose_partition_replicas(partition_count, u32::MAX, &regions);
        Self {
            version,
            partition_count,
            replicas_per_region,
            partitions: sessions.chain([global]).collect(),
            next: None,
        }
    }
}

fn choose_partition_replicas(
    partition: u32,
    replicas_per_region: u32,
    regions: &BTreeMap<&str, Vec<&LayoutNode>>,
) -> RegionReplicas {
    let replicas_max = usize::try_from(replicas_per_region).unwrap_or(usize::MAX);
    let place_in_region = |nodes: &[&LayoutNode]| {
        let mut scored: Vec<(RendezvousScore, &str)> =
            nodes.iter().map(|node| (RendezvousScore::compute(partition, node), &*node.zone)).collect();
        scored.sort_by_key(|(score, _)| Reverse(*score));
        scored.dedup_by_key(|(score, _)| score.replica);
        // Pick zones round-robin: first the best node of each zone, then the second best of each, and so on.
        // A node without a zone counts as its own zone, so without zones the scores alone decide.
        let mut last_turn_by_zone: BTreeMap<&str, usize> = BTreeMap::new();
        let with_turn = |(score, zone): (RendezvousScore, _)| {
            if str::is_empty(zone) || crate::injected_bug!(ZonesAreIgnored) {
                return (0, score.replica);
            }
            (*last_turn_by_zone.entry(zone).and_modify(|turn| *turn += 1).or_default(), score.replica)
        };
        let mut turns: Vec<(usize, ReplicaId)> = scored.into_iter().map(with_turn).collect();
        // The sort is stable, so nodes with the same turn stay in score order.
        turns.sort_by_key(|(turn, _)| *turn);
        turns.into_iter().take(replicas_max).map(|(_, replica)| replica).collect()
    };
    regions.iter().map(|(region, nodes)| ((*region).to_owned(), place_in_region(nodes))).collect()
}

/// A node's rendezvous hashing score for a partition. It is stored as the fraction `weight /
/// negative_log_hash`, so that comparisons are exact.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RendezvousScore {
    weight: u64,
    /// The negative logarithm of the hash of the node and the partition, in fixed point.
    negative_log_hash: u64,
    replica: ReplicaId,
}

impl RendezvousScore {
    fn compute(partition: u32, node: &LayoutNode) -> Self {
        let mut input = [0; 6];
        input[..4].copy_from_slice(&partition.to_be_bytes());
        input[4..].copy_from_slice(&node.replica.0.to_be_bytes());
        let hash = xxh3_64_with_seed(&input, PLACEMENT_HASH_SEED);
        Self {
            weight: u64::from(node.weight.max(1)),
            negative_log_hash: minus_log2(hash),
            replica: node.replica,
        }
    }
}

impl Ord for RendezvousScore {
    fn cmp(&self, other: &Self) -> Ordering {
        // Cross-multiply to compare the fractions without rounding.
        let left = u128::from(self.weight) * u128::from(other.negative_log_hash);
        let right = u128::from(other.weight) * u128::from(self.negative_log_hash);
        left.cmp(&right).then(self.replica.cmp(&other.replica))
    }
}

impl PartialOrd for RendezvousScore {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Returns `-log2(hash / 2^64)` in fixed point. The result is never 0.
///
/// Each squaring of the mantissa yields one fractional bit.
fn minus_log2(hash: u64) -> u64 {
    let hash = hash.max(1);
    let zeros = hash.leading_zeros();
    let mut mantissa = u128::from(hash) << zeros;
    let mut fraction = 0u64;
    for _ in 0..LOG2_FRACTION_BITS {
        // The mantissa is in [1, 2), with 63 fractional bits. Squaring it doubles its logarithm, so the next
        // bit is 1 exactly if the square reaches 2.
        mantissa = (mantissa * mantissa) >> 63;
        fraction <<= 1;
        if mantissa >> 64 != 0 {
            mantissa >>= 1;
            fraction |= 1;
        }
    }
    let log2 = (u64::from(63 - zeros) << LOG2_FRACTION_BITS) | fraction;
    ((64u64 << LOG2_FRACTION_BITS) - log2).max(1)
}

#[cfg(test)]
mod tests;
